#!/usr/bin/env python3
"""Loads a dump into Isochrone, takes it by pg_dump to PostgreSQL and back, and compares every row and sequence at each stop
with PostgreSQL's own load of that dump. Any error ends the run.

    ISOCHRONE_BIN=target/release/isochrone compat/sql/roundtrip.py DUMP.sql [ROLE..]

The roles are created first, for the dump's owners and grants.
"""
import subprocess, sys
from pathlib import Path

from servers import POSTGRES, Client, isochrone, postgres

RELATIONS = """SELECT format('%I.%I', nspname, relname), relkind FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'm', 'v', 'S') AND relispopulated AND nspname NOT IN ('pg_catalog', 'information_schema', 'isochrone')"""


def tool(name, port, database, *options, stdin=None):
    return subprocess.check_output([f"{POSTGRES}/{name}", "-h127.0.0.1", f"-p{port}", "-Uroot", *options, database], input=stdin)


def load(dump, port, database):
    """The rows of each relation, sorted."""
    tool("createdb", port, database)
    tool("psql", port, database, "-Xq", "-vON_ERROR_STOP=1", stdin=dump)
    client, rows = Client(port, database), {}
    for name, kind in client.ask(RELATIONS).rows:
        answer = client.ask(f"SELECT {'last_value, is_called' if kind == b'S' else '*'} FROM {name.decode()}")
        assert answer.state is None, answer
        rows[name.decode()] = sorted(answer.rows, key=repr)
    return rows


def main(path, *roles):
    dump = Path(path).read_bytes()
    with postgres() as pg, isochrone() as iso:
        for port in pg, iso:
            for role in roles:
                tool("createuser", port, role)
        want = load(dump, pg, "reference")
        for port, database in (iso, "first"), (pg, "there"), (iso, "back"):
            got = load(dump, port, database)
            if differing := [name for name in want | got if want.get(name) != got.get(name)]:
                return f"roundtrip: in database {database} these differ: {differing}"
            dump = tool("pg_dump", port, database)
    print(f"roundtrip: {sum(map(len, want.values()))} rows of {len(want)} relations are equal at each stop")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if sys.argv[1:] else __doc__)
