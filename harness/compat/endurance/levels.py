"""The previous release and this one take turns at stores with several levels, value files and range tombstones.

    ISOCHRONE_BEFORE=PATH ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.endurance.levels

ISOCHRONE_BEFORE names the binary of a release with format 3. Each turn checks all rows and records, and then writes
until its nodes have compacted. The upgrade is never finished. Needs iproute2, confluent-kafka and psycopg.
"""

import argparse
import contextlib
import hashlib
import os
import random
import struct
from pathlib import Path
from typing import Any

import psycopg

from harness.checks import check, until
from harness.compat.endurance import loads
from harness.compat.endurance.nodes import NODES, Nodes, brokers, storage_metrics
from harness.nodes import BINARY

ROW_BYTES, RECORD_BYTES, STATEMENT_ROWS = 10_000, 20_000, 50
KEYS = 1 << 16
# Old versions are kept for a second, which a statement over the whole table could outlast.
PAGES = [f"id >= {first} AND id < {first + 1024}" for first in range(0, KEYS, 1024)]


def run(statement: str) -> list[Any]:
    """Repeats the statement if a pause has cost it its snapshot (72000)."""

    def attempt() -> list[list[Any]] | None:
        with contextlib.suppress(psycopg.errors.SnapshotTooOld):
            return [loads.sql(statement)]
        return None

    return until(statement[:80], attempt)[0]


def levels_in_use(node: int) -> int:
    """Those below level 0, as the manifest lists them. `docs/formats/storage.md` specifies it."""
    tree = Path(f"node{node}/store/tree")
    (number,) = struct.unpack_from("<Q", (tree / "current").read_bytes())
    manifest = (tree / f"v{number}").read_bytes()
    (at,) = struct.unpack_from("<Q", manifest, manifest.rindex(b"\x06\x00tables") - 16)
    at, used = at + 1, 0
    for level in range(7):
        runs, at = manifest[at], at + 1
        used += level > 0 and runs > 0
        for _ in range(runs):
            at += 4 + 33 * struct.unpack_from("<I", manifest, at)[0]
    return used


class Data:
    """What the cluster must hold, as digests."""

    def __init__(self) -> None:
        self.random = random.Random(1)
        self.rows: dict[int, str] = {}
        self.records: list[str] = []

    def insert(self, table: str, count: int) -> dict[int, str]:
        digests: dict[int, str] = {}
        for _ in range(count // STATEMENT_ROWS):
            rows = {self.random.randrange(KEYS): self.random.randbytes(ROW_BYTES) for _ in range(STATEMENT_ROWS)}
            values = ", ".join(f"({key}, '\\x{body.hex()}')" for key, body in rows.items())
            run(f"INSERT INTO {table} VALUES {values} ON CONFLICT (id) DO UPDATE SET body = excluded.body")
            digests |= {key: hashlib.md5(body).hexdigest() for key, body in rows.items()}
        return digests

    def change(self, rows: int) -> None:
        self.rows |= self.insert("kept", rows)
        gone = self.random.randrange(7)
        for page in PAGES:
            run(f"DELETE FROM kept WHERE {page} AND id % 7 = {gone}")
        self.rows = {key: digest for key, digest in self.rows.items() if key % 7 != gone}
        for _ in range(200):
            value = self.random.randbytes(RECORD_BYTES)
            loads.sql(f"SELECT isochrone.publish('events', NULL, '\\x{value.hex()}'::bytea)")
            self.records.append(hashlib.md5(value).hexdigest())
        loads.sql("CREATE TABLE dropped (id int PRIMARY KEY, body bytea)")
        self.insert("dropped", 700)
        loads.sql("DROP TABLE dropped")
        loads.sql("PURGE DROPPED TABLES")

    def verify(self, who: str) -> None:
        rows = dict(row for page in PAGES for row in run(f"SELECT id, md5(body) FROM kept WHERE {page}"))
        check(f"{who} reads all {len(self.rows)} rows", rows == self.rows)
        query = 'SELECT md5(value) FROM topics.events ORDER BY "offset"'
        until(f"{who} reads all records", lambda: [digest for (digest,) in run(query)] == self.records)


def main(_: argparse.Namespace) -> None:
    nodes, old, data = Nodes(3, memory="128MB"), Path(os.environ["ISOCHRONE_BEFORE"]).resolve(), Data()
    nodes.binary = old
    with brokers.workspace(), nodes:
        loads.sql("CREATE TABLE kept (id int PRIMARY KEY, body bytea)")
        loads.sql("CREATE TOPIC events WITH (retention_ms = -1)")
        loads.sql("SET CLUSTER SETTING gc.ttlseconds = 1")
        for turn, release in enumerate([old, BINARY, old, BINARY]):
            who = "this release" if release == BINARY else "the previous release"
            if turn > 0:
                nodes.binary = release
                nodes.start(*NODES)
                data.verify(who)
            data.change(3_000 if turn > 0 else 15_000)
            check(f"{who} has compacted", all(storage_metrics(node)["compactions_total"] for node in NODES))
            nodes.check_replicas()
            nodes.kill(*NODES)
            levels = [levels_in_use(node) for node in NODES]
            check(f"it leaves {levels} levels", min(levels) > 1)
            check("it leaves value files", all(any(Path(f"node{node}/store/values").iterdir()) for node in NODES))


if __name__ == "__main__":
    brokers.launch(brokers.parser(__doc__).parse_args(), main)
