"""Loads the schemas of applications into three nodes, and then loads their dumps again.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.apps.schemas [--pagila DIR] [--temporal DIR] [FILE..]

A DIR is a clone of that project. Each FILE is another schema. Any error fails the run, and so does a table or a
view whose number of rows differs from PostgreSQL's.
"""

import argparse
import pathlib
import subprocess
import sys

from compat.sql.servers import POSTGRES, cluster, postgres

PAGILA, TEMPORAL = "5ba5a57", "6805caea59"
COUNT_ROWS = r"""SELECT format('SELECT %L, count(*) FROM %I.%I', relname, nspname, relname)
FROM pg_class, pg_namespace n WHERE n.oid = relnamespace AND relkind IN ('r', 'p', 'v')
AND nspname NOT IN ('pg_catalog', 'information_schema', 'isochrone') ORDER BY 1 \gexec"""


def output(*command: str, script: str = "") -> str:
    return subprocess.run(command, input=script, capture_output=True, text=True, check=True).stdout


def url(port: int, database: str = "isochrone") -> str:
    return f"postgres://root@127.0.0.1:{port}/{database}"


def psql(address: str, script: str) -> str:
    return output(f"{POSTGRES}/psql", "-XAtqb", "-v", "ON_ERROR_STOP=1", address, script=script)


def load(port: int, database: str, script: str) -> set[str]:
    """Returns the name and the number of rows of each table and view."""
    psql(url(port), f'CREATE DATABASE "{database}"')
    psql(url(port, database), script)
    return set(psql(url(port, database), COUNT_ROWS).splitlines())


def check(name: str, script: str, theirs: int, gateways: list[int]) -> bool:
    try:
        want = load(theirs, name, script)
        wrong = want ^ load(gateways[0], name, script)
        dump = output(f"{POSTGRES}/pg_dump", url(gateways[1], name))
        for port in theirs, gateways[2]:
            wrong |= want ^ load(port, f"{name}_copy", dump)
    except subprocess.CalledProcessError as failure:
        server = "PostgreSQL" if f":{theirs}/" in failure.cmd[-1] else "Isochrone"
        print(f"{name}: FAILED on {server}, {failure.cmd[-1]}\n{failure.stderr[-1000:]}", flush=True)
        return False
    print(
        f"{name}:", f"FAILED at {sorted(wrong)}" if wrong else f"ok, {len(want)} tables and views", flush=True
    )
    return not wrong


def main() -> bool:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--pagila", metavar="DIR")
    parser.add_argument("--temporal", metavar="DIR")
    parser.add_argument("files", nargs="*", metavar="FILE", type=pathlib.Path)
    options = parser.parse_args()
    scripts = {file.stem: file.read_text() for file in options.files}
    if options.pagila:
        files = f"{PAGILA}:pagila-schema.sql", f"{PAGILA}:pagila-data.sql"
        scripts["pagila"] = output("git", "-C", options.pagila, "show", *files)
    for name in ["temporal", "visibility"] if options.temporal else []:
        file = f"{TEMPORAL}:schema/postgresql/v12/{name}/schema.sql"
        scripts[name] = output("git", "-C", options.temporal, "show", file)
    if not scripts:
        parser.error("name at least one schema")
    with postgres() as theirs, cluster(3) as gateways:
        for port in theirs, gateways[0]:
            psql(url(port), "SELECT 'CREATE ROLE postgres' WHERE to_regrole('postgres') IS NULL \\gexec")
        passed = [check(name, script, theirs, gateways) for name, script in scripts.items()]
    return all(passed)


if __name__ == "__main__":
    sys.exit(not main())
