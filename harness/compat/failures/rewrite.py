"""Changes a primary key from int to bigint with ALTER TABLE .. CONCURRENTLY, beside eight writers.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.failures.rewrite --rows 1000000

The rounds kill no node, another node, and the node that runs the statement, whose job must be taken over. A
last round changes a key that a foreign key refers to. No writer at a healthy node may see an error, no
acknowledged write may be lost, and no write may take over a second unless it overlaps a failover.
Needs psycopg.
"""

import argparse
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Literal, TypeAlias

import psycopg

from harness.checks import check, check_sequence, require, until
from harness.nodes import Cluster

WRITERS = 8
VICTIM = 3
LOAD_ROWS = 50_000  # Of one statement.
FAILOVER_SECONDS = 15  # After a kill, the other nodes may wait this long for the victim's lease.
ALTER = "ALTER TABLE t ALTER id TYPE bigint CONCURRENTLY"
KEY_TYPE = "SELECT atttypid::regtype::text FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum = 1"
LAST_JOB = "SELECT state, error FROM isochrone.jobs WHERE kind = 'rewrite' ORDER BY started_at DESC LIMIT 1"

Connection: TypeAlias = psycopg.Connection[Any]
Fault = Literal["no kill", "another node is killed", "its own node is killed", "a foreign key"]
FAULTS: list[Fault] = ["no kill", "another node is killed", "its own node is killed", "a foreign key"]


def connect(cluster: Cluster, node: int) -> Connection:
    address = f"postgresql://root@{cluster.address('sql', node)}/isochrone"
    return psycopg.connect(address, autocommit=True)


class Writer:
    """Owns the rows whose id leaves its number as the remainder, and knows what they must hold."""

    def __init__(self, cluster: Cluster, number: int, rows: int, has_children: bool) -> None:
        self.cluster, self.node, self.has_children = cluster, 1 + number % 3, has_children
        self.random = random.Random(number)
        self.values = dict.fromkeys(range(number, rows, WRITERS), 0)
        self.ids = list(self.values)
        self.next_id = self.ids[-1] + WRITERS
        self.in_doubt: set[int] = set()  # Their last write was sent to a node that was killed.
        self.times: list[tuple[float, float]] = []  # When each write began, and how long it took.

    def write(self, session: Connection) -> None:
        at, choice = self.random.randrange(len(self.ids)), self.random.random()
        key, new = self.ids[at], self.next_id
        self.ids[at] = self.ids[-1]
        self.ids.pop()
        self.next_id += WRITERS
        self.in_doubt |= {key, new}
        value = self.values.pop(key)
        update = "UPDATE t SET n = n + 1 WHERE id = %s"
        if self.has_children and choice < 0.3:
            written, after = session.execute("INSERT INTO child VALUES (%s, %s)", [new, key]), {key: value}
        elif choice < 0.5:
            written, after = session.execute(update, [key]), {key: value + 1}
        elif choice < 0.6:
            with session.transaction():
                session.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
                session.execute(update, [key])
                written, after = session.execute(update, [key]), {key: value + 2}
        elif choice < 0.8:
            written = session.execute("INSERT INTO t VALUES (%s, %s, 0)", [new, -new])
            after = {key: value, new: 0}
        elif choice < 0.9:
            written, after = session.execute("DELETE FROM t WHERE id = %s", [key]), {}
        else:
            # The row moves, and keeps its entry in the unique index.
            written, after = session.execute("UPDATE t SET id = %s WHERE id = %s", [new, key]), {new: value}
        require(f"a write finds row {key}", written.rowcount == 1)
        self.in_doubt -= {key, new}
        self.values |= after
        self.ids += after

    def run(self, done: threading.Event, pause: float) -> None:
        session = connect(self.cluster, self.node)
        while not done.wait(pause):
            began = time.monotonic()
            try:
                self.write(session)
                self.times.append((began, time.monotonic() - began))
            except psycopg.OperationalError:
                if self.node in self.cluster.nodes:
                    raise
                self.node = 2
                session = connect(self.cluster, self.node)
        session.close()


def load(session: Connection, rows: int, has_children: bool) -> None:
    session.execute("DROP TABLE IF EXISTS child, t")
    session.execute("CREATE TABLE t (id int PRIMARY KEY, tag int UNIQUE, n int NOT NULL)")
    insert = "INSERT INTO t SELECT g, -g, 0 FROM generate_series(%s::int, %s::int) g"
    for first in range(0, rows, LOAD_ROWS):
        session.execute(insert, [first, min(first + LOAD_ROWS, rows) - 1])
    if has_children:
        link = "REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE"
        session.execute(f"CREATE TABLE child (id int PRIMARY KEY, parent int {link})")
        session.execute("CREATE INDEX ON child (parent)")


def alter(cluster: Cluster, node: int) -> None:
    with connect(cluster, node) as session:
        session.execute(ALTER)


def await_takeover(cluster: Cluster) -> None:
    with connect(cluster, 1) as session:
        until("the job ends", lambda: session.execute(LAST_JOB).fetchall()[0][0] != "running", seconds=600)
        job = session.execute(LAST_JOB).fetchall()
    check("  the job is taken over", job == [("succeeded", None)], job)


def check_rows(session: Connection, writers: list[Writer]) -> None:
    in_doubt = {key for writer in writers for key in writer.in_doubt}
    expected = sorted(row for writer in writers for row in writer.values.items())
    found = [row for row in session.execute("SELECT id, n FROM t ORDER BY id") if row[0] not in in_doubt]
    check_sequence("  no write is lost", found, expected)
    check("  the key is a bigint", session.execute(KEY_TYPE).fetchall() == [("bigint",)])
    faults = session.execute("TABLE isochrone.index_faults").fetchall()
    check("  the indexes agree with their tables", not faults, faults)


def run_round(cluster: Cluster, fault: Fault, options: argparse.Namespace, kill_after: float) -> float:
    """Returns how long the statement took."""
    has_children, done, killed_at = fault == "a foreign key", threading.Event(), float("inf")
    with connect(cluster, 1) as session:
        load(session, options.rows, has_children)
    writers = [Writer(cluster, number, options.rows, has_children) for number in range(WRITERS)]
    with ThreadPoolExecutor(WRITERS + 1) as pool:
        running = [pool.submit(writer.run, done, options.think_seconds) for writer in writers]
        try:
            until("all writers write", lambda: all(writer.times for writer in writers))
            began = time.monotonic()
            statement = pool.submit(alter, cluster, VICTIM if fault == "its own node is killed" else 1)
            if fault.endswith("is killed"):
                time.sleep(kill_after)
                require("the statement outlasts the kill", not statement.done())
                killed_at = time.monotonic()
                cluster.kill(VICTIM)
            if fault == "its own node is killed":
                require("the statement ends with its node", statement.exception())
                await_takeover(cluster)
            else:
                statement.result()
            seconds = time.monotonic() - began
            time.sleep(1)
        finally:
            done.set()
        for writer in running:
            writer.result()
    times = [each for writer in writers for each in writer.times]
    longest = max(took for at, took in times if not killed_at - took < at < killed_at + FAILOVER_SECONDS)
    print(f"{fault}: {options.rows} rows in {seconds:.1f} s, beside {len(times)} writes without an error")
    print(f"  longest write: {longest:.2f} s, or {max(took for _, took in times):.2f} s with the failover")
    with connect(cluster, 2) as session:
        check_rows(session, writers)
        if has_children:
            orphans = "SELECT id FROM child WHERE NOT EXISTS (SELECT FROM t WHERE t.id = parent)"
            check("  each child has its parent", not session.execute(orphans).fetchall())
    check(f"  no pause is over {options.pause_seconds} s", longest <= options.pause_seconds, longest)
    if VICTIM not in cluster.nodes:
        cluster.start(VICTIM)
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--think-seconds", type=float, default=0.005, help="between a writer's writes")
    parser.add_argument("--pause-seconds", type=float, default=1.0, help="the longest write that passes")
    options = parser.parse_args()
    with Cluster(3, ["--memory=1GB"]) as cluster:
        seconds = run_round(cluster, FAULTS[0], options, 0)
        for fault in FAULTS[1:]:
            run_round(cluster, fault, options, seconds / 3)


if __name__ == "__main__":
    main()
