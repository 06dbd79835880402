"""Loads pgTAP and pg_partman into PostgreSQL and Isochrone, and compares pg_partman's suite test by test.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.sql.pgtap [--nodes 3] PARTMAN [NAME..]

PARTMAN is the source of pg_partman 5: `compat/debian_source.sh trixie pg-partman`. A NAME is a file of its
folder `test`, such as test-id-10; the default is all of them. pgTAP is Debian's postgresql-15-pgtap.

Both servers get both extensions as scripts. That of pgTAP is unmodified. In that of pg_partman, the schema is
filled in, and the two calls that only CREATE EXTENSION may make are left out. A test is alike if it has the
same verdict, since its description may contain the time. Every file must run its whole plan on PostgreSQL.
"""

import argparse
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from compat.sql.servers import POSTGRES, cluster, postgres

PGTAP = Path("/usr/share/postgresql/15/extension/pgtap--1.2.0.sql")
FILE_SECONDS_MAX = 600
# A verdict, its number, and the lines that explain a failure.
TEST = re.compile(r"^(ok|not ok) (\d+)\b.*(?:\n#.*)*", re.MULTILINE)


class Results(NamedTuple):
    planned: int
    tests: dict[int, re.Match[str]]
    error: str  # What has ended the file early.


def psql(port: int, script: str) -> subprocess.CompletedProcess[str]:
    address = f"host=127.0.0.1 port={port} user=root dbname=isochrone options='-c timezone=UTC'"
    command = [f"{POSTGRES}/psql", "-XAtq", "-vON_ERROR_STOP=1", "-vVERBOSITY=verbose", "-f-", address]
    script = "SET client_min_messages = error; " + script
    return subprocess.run(
        command, input=script, capture_output=True, text=True, timeout=FILE_SECONDS_MAX, check=False
    )


def partman_script(source: Path) -> str:
    folders = "types", "tables", "functions", "procedures"
    text = "\n".join(
        file.read_text() for name in folders for file in sorted(source.glob(f"sql/{name}/*.sql"))
    )
    text = re.sub(r"(?m)^SELECT pg_catalog\.pg_extension_config_dump\(.*", "", text)
    prologue = "CREATE SCHEMA partman; SET search_path = partman; SET check_function_bodies = off;"
    return prologue + text.replace("@extschema@", "partman")


def results(port: int, file: Path) -> Results:
    done = psql(port, file.read_text())
    plan = re.search(r"^1\.\.(\d+)$", done.stdout, re.MULTILINE)
    tests = {int(test[2]): test for test in TEST.finditer(done.stdout)}
    return Results(int(plan[1]) if plan else 0, tests, done.stderr.strip() if done.returncode else "")


def compare(file: Path, theirs: int, ours: int) -> tuple[int, int]:
    """Returns how many tests are alike, and how many there are."""
    want = results(theirs, file)
    if want.error or not 0 < want.planned == len(want.tests):
        sys.exit(f"{file.stem}: PostgreSQL ran {len(want.tests)} of {want.planned} tests\n{want.error}")
    began = time.monotonic()
    got = results(ours, file)
    alike = 0
    for number, test in got.tests.items():
        if number in want.tests and want.tests[number][1] == test[1]:
            alike += 1
        else:
            print(f"{file.stem} differs: {test[0]:.600}")
    if got.error:
        print(f"{file.stem} ends after test {len(got.tests)}: {got.error:.1500}")
        alike = min(alike, want.planned - 1)  # An error after the last test counts too.
    failing = sum(test[1] != "ok" for test in want.tests.values())
    seconds = time.monotonic() - began
    print(f"{file.stem}: {alike} of {want.planned}, PostgreSQL fails {failing}, {seconds:.0f} s", flush=True)
    return alike, want.planned


def main() -> bool:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--nodes", type=int, default=1, help="the files take turns at the gateways")
    parser.add_argument("partman", type=Path)
    parser.add_argument("names", nargs="*")
    options = parser.parse_args()
    folder = options.partman / "test"
    files = [folder / f"{name}.sql" for name in options.names] or sorted(folder.glob("*.sql"))
    if not files:
        parser.error(f"{folder} has no tests")
    with postgres(options="-c max_locks_per_transaction=128") as theirs, cluster(options.nodes) as gateways:
        for name, script in ("pgTAP", PGTAP.read_text()), ("pg_partman", partman_script(options.partman)):
            for server, port in ("PostgreSQL", theirs), ("Isochrone", gateways[0]):
                if (done := psql(port, script)).returncode:
                    sys.exit(f"{name} does not load into {server}: {done.stderr}")
        counts = [compare(file, theirs, gateways[n % len(gateways)]) for n, file in enumerate(files)]
    alike, total = map(sum, zip(*counts))
    print(f"pgtap: {alike} of {total} tests in {len(files)} files have PostgreSQL's result")
    return alike == total


if __name__ == "__main__":
    sys.exit(not main())
