"""Kills a gateway in the middle of loads. Their rows must go, while a load and a restore elsewhere go on.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.endurance.cleanup

Needs iproute2, confluent-kafka and psycopg.
"""

import argparse
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import psycopg

from harness.checks import check, check_sequence, until
from harness.compat.endurance.nodes import brokers

ROWS = 6000  # Enough to be written in bulk.
DROPPED_AT = "SELECT as_of FROM isochrone.dropped_tables WHERE table_name = 'dropped'"
TABLES = "SELECT tablename FROM pg_tables WHERE schemaname = 'public'"
SETUP = [
    f"CREATE TABLE source AS SELECT n AS id, n AS v FROM generate_series(1, {ROWS}) n",
    *(f"CREATE TABLE {table}{node} AS TABLE source" for table in ("rewritten", "indexed") for node in (1, 2)),
    "CREATE TABLE dropped AS TABLE source",
    "DROP TABLE dropped",
    "SELECT lo_from_bytea(77777, 'large')",
    "CREATE DATABASE other TEMPLATE isochrone",
]


def begin_loads(node: int, suffix: int) -> psycopg.Connection[Any]:
    """An open transaction that has written two tables and one index in bulk."""
    session = brokers.connect(node)
    session.execute("CREATE TEMP TABLE own AS SELECT 1")
    session.execute(f"BEGIN; CREATE TABLE copied{suffix} (id int PRIMARY KEY)")
    with session.cursor().copy(f"COPY copied{suffix} FROM STDIN") as copy:
        copy.write("".join(f"{n}\n" for n in range(ROWS)))
    session.execute(f"ALTER TABLE rewritten{suffix} ALTER v TYPE bigint; CREATE INDEX ON indexed{suffix} (v)")
    return session


def removed() -> list[str]:
    """The kinds of the orphans that any node has removed."""
    logs = "".join(log.read_text(errors="replace") for log in Path().glob("node*.log"))
    return sorted(kind for kind, _ in set(re.findall(r"removing (\w+) .*nothing leads to(.*)", logs)))


def restore_beside_sweeps(node: int) -> None:
    directory = Path("backup").resolve()
    brokers.sql(f"BACKUP INTO '{directory}'", node)
    with ThreadPoolExecutor(1) as pool:
        restore = pool.submit(brokers.sql, f"RESTORE DATABASE back FROM '{directory}' WITH max_rate = 1", node)
        while not restore.done():
            brokers.sql("PURGE DROPPED TABLES", node)
        restore.result()


def drill(size: int) -> None:
    with brokers.running(size) as nodes:
        for statement in SETUP:
            brokers.sql(statement)
        lost = begin_loads(1, 1)
        if size > 1:
            survivor = begin_loads(size, 2)
        nodes.kill(1)
        lost.close()
        if size == 1:
            nodes.start(1)
            survivor = begin_loads(1, 2)
        until("the orphans are removed", lambda: len(removed()) >= 3)
        survivor.execute("COMMIT")
        check("a temporary table stays", survivor.execute("TABLE own").fetchall() == [(1,)])
        ((as_of,),) = brokers.sql(DROPPED_AT, size)
        brokers.sql(f"RESTORE TABLE dropped AS OF SYSTEM TIME '{as_of}'", size)
        restore_beside_sweeps(size)
        for database in "isochrone", "other", "back":
            with psycopg.connect(brokers.database(size), dbname=database) as session:
                tables = session.execute(TABLES).fetchall()
                counts = {session.execute(f"SELECT count(*) FROM {table}").fetchone() for (table,) in tables}
                rest = session.execute("SELECT lo_get(77777), (SELECT count(*) FROM isochrone.index_faults)")
                found = (counts, rest.fetchone())
                check(f"the database {database} is whole", found == ({(ROWS,)}, (b"large", 0)), found)
        check_sequence("only the orphans are removed", removed(), ["index", "rows", "rows"])


def main(_: argparse.Namespace) -> None:
    for size in 1, 3:
        drill(size)


if __name__ == "__main__":
    brokers.launch(brokers.parser(__doc__).parse_args(), main)
