"""Checks that a node that returns copies about what it has missed of a large partition.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.kafka.catch_up [--mb 3000] [--missed-mb 600]

Three nodes take random records of 1 KiB into one partition. One of them is down for the last part, which is more
than the log keeps. It may then copy a third more than it has missed, or 64 MB more if that is larger. The data
goes to $TMPDIR, which must be on a disk with room for about four times --mb.
Needs iproute2, kcat, confluent-kafka and psycopg.
"""

import argparse
import time
import urllib.request

from harness.checks import check, require, until
from harness.compat.kafka import brokers
from harness.compat.kafka.brokers import RECORD_BYTES, sql

MB = 1_000_000
AWAY = 3
CATCH_UP_SECONDS_MAX = 600
# After an election, the node may also be sent what it had not flushed. That does not shrink with the sizes.
UNFLUSHED_MB_MAX = 64
# A full log is no longer kept for a node that has been silent for some seconds.
SILENCE_SECONDS = 5


def produce(megabytes: int) -> int:
    return brokers.pump("long", lambda count: count * RECORD_BYTES < megabytes * MB)


def megabytes(nodes: brokers.Brokers, node: int, metric: str) -> float:
    with urllib.request.urlopen(f"http://{nodes.address('http', node)}/metrics", timeout=30) as page:
        lines: list[str] = page.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(f"isochrone_{metric}_bytes_total")) / MB


def await_replicas() -> None:
    """Until the node has applied what the others have by now."""
    wanted = dict(sql("SELECT shard, max(applied) FROM isochrone.replicas GROUP BY shard"))

    def has_caught_up() -> bool:
        applied = dict(sql(f"SELECT shard, applied FROM isochrone.replicas WHERE node = {AWAY}"))
        existing = {shard for (shard,) in sql("SELECT shard FROM isochrone.shards")}
        return all((applied.get(shard) or 0) >= wanted[shard] for shard in existing & wanted.keys())

    until(f"node {AWAY} catches up", has_caught_up, seconds=CATCH_UP_SECONDS_MAX)


def main(options: argparse.Namespace) -> None:
    require("--missed-mb must be from 30 to half of --mb", 30 <= options.missed_mb <= options.mb / 2)
    nodes = brokers.Brokers(3)
    nodes.flags = [*nodes.flags, f"--wal-bytes-max={min(512 << 20, options.missed_mb * MB // 2)}"]
    with brokers.workspace(), nodes:
        sql("CREATE TOPIC long WITH (partitions = 1)")
        records = produce(options.mb - options.missed_mb)
        await_replicas()
        with nodes.without(AWAY):
            time.sleep(SILENCE_SECONDS)
            records += produce(options.missed_mb)
            began = time.monotonic()
        await_replicas()
        seconds, copied = time.monotonic() - began, megabytes(nodes, AWAY, "snapshot_received")
        compared = [round(megabytes(nodes, node, "snapshot_compared")) for node in nodes.founders()]
        print(f"missed {options.missed_mb} MB of {options.mb}, and copied {copied:.0f} MB in {seconds:.0f} s")
        print(f"the nodes have read {compared} MB for comparisons")
        check("the log was truncated, so snapshots brought the rows", copied > options.missed_mb / 2, copied)
        copied_max = options.missed_mb + max(options.missed_mb / 3, UNFLUSHED_MB_MAX)
        check("the node copies about what it has missed", copied < copied_max, copied)
        check("no node reads the whole partition", max(compared) < options.mb / 2, compared)
        check("every record is stored once", brokers.total("end_offset", "long") == records)
        with brokers.connect() as session:
            session.execute(f"SET statement_timeout = '{CATCH_UP_SECONDS_MAX}s'")
            verdicts = session.execute("SELECT DISTINCT agrees FROM isochrone.checksums").fetchall()
        check("the replicas are equal", verdicts == [(True,)], verdicts)


if __name__ == "__main__":
    parser = brokers.parser(__doc__)
    parser.add_argument("--mb", type=int, default=3000)
    parser.add_argument("--missed-mb", type=int, default=600)
    brokers.launch(parser.parse_args(), main)
