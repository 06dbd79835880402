"""Checks that disk and memory stay level, and SQL answers, while data passes through a topic with retention.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.kafka.retention [--gib 10]

One node takes random records of 1 KiB into four partitions, which together keep a tenth of the data. A
consumer follows, and the producer waits for it when it is far behind. Level means that the peak of the last
three tenths is at most a quarter, and a constant, above that of the third to the fifth. The data goes to
$TMPDIR, which must be on a disk. Needs iproute2, kcat, confluent-kafka and psycopg.
"""

import argparse
import itertools
import subprocess
import threading
import time

from harness.checks import check, repeating, require, within
from harness.compat.kafka import brokers
from harness.compat.kafka.brokers import MIB, RECORD_BYTES, percentile, sql

PARTITIONS = 4
SQL_SECONDS_MAX = 5


class Passage:
    def __init__(self, node: brokers.Brokers, gib: float) -> None:
        self.node, self.records = node, int(gib * 1024 * MIB) // RECORD_BYTES
        self.kept = self.records * RECORD_BYTES // 10
        self.produced = self.consumed = 0
        self.fault = ""
        self.disk: list[list[float]] = [[] for _ in range(10)]
        self.memory: list[list[float]] = [[] for _ in range(10)]
        self.delays: list[list[float]] = [[] for _ in range(10)]

    def tenth(self) -> int:
        return min(9, self.produced * 10 // self.records)

    def sample(self) -> None:
        tenth = self.tenth()
        self.disk[tenth].append(brokers.disk_use("node1") / MIB)
        self.memory[tenth].append(self.node.figures("status")["VmRSS"] / 1024)

    def follow(self, kcat: subprocess.Popen[bytes]) -> None:
        ends = [0] * PARTITIONS
        for line in kcat.stdout or ():
            partition, offset, size = map(int, line.split())
            if (offset, size) != (ends[partition], RECORD_BYTES):
                self.fault = f"the consumer read {line!r} instead of offset {ends[partition]}"
                return
            ends[partition] += 1
            self.consumed += 1
        self.fault = "the consumer has exited"

    def await_consumer(self, count: int) -> None:
        within(60, lambda: self.fault or self.consumed >= count, pause=0.01)
        require(self.fault or f"the consumer is stuck at {self.consumed} records", self.consumed >= count)

    def more(self, count: int) -> bool:
        self.produced = count
        # Less than one partition keeps, but more than the clients' buffers.
        self.await_consumer(count - max(8192, self.kept // RECORD_BYTES // 8))
        return count < self.records

    def run(self) -> None:
        sql(f"CREATE TOPIC firehose WITH (partitions = {PARTITIONS}, retention_bytes = {self.kept // PARTITIONS})")
        sql("CREATE TABLE beside (id bigint PRIMARY KEY)")
        arguments = ("-C", "-q", "-u", "-t", "firehose", "-o", "beginning", "-f", "%p %o %S\n")
        command = brokers.kcat_command(*arguments, auto_offset_reset="error", queued_max_messages_kbytes=MIB)
        numbers, written, began = itertools.count(), self.node.written(), time.monotonic()
        with brokers.connect() as session, brokers.child(command, stdout=subprocess.PIPE) as kcat:

            def query() -> None:
                n, tenth, sent = next(numbers), self.tenth(), time.monotonic()
                session.execute("INSERT INTO beside VALUES (%s)", [n])
                require(
                    "SQL misses a row", session.execute("SELECT id FROM beside WHERE id = %s", [n]).fetchall() == [(n,)]
                )
                self.delays[tenth].append(1000 * (time.monotonic() - sent))

            threading.Thread(target=self.follow, args=(kcat,), daemon=True).start()
            with repeating(self.sample, pause=0.2), repeating(query, pause=0.02):
                self.await_consumer(brokers.pump("firehose", self.more))
        self.report(time.monotonic() - began, self.node.written() - written)

    def report(self, seconds: float, written: int) -> None:
        print(
            "| Tenth | Peak disk, MiB | Peak RSS, MiB | INSERT + SELECT | p50, ms | p99, ms | max, ms |\n"
            + "|---" * 7
            + "|"
        )
        for n, (disk, memory, delays) in enumerate(zip(self.disk, self.memory, self.delays), 1):
            times = " | ".join(f"{percentile(delays, percent):.1f}" for percent in (50, 99, 100))
            print(f"| {n} | {percentile(disk, 100):.0f} | {percentile(memory, 100):.0f} | {len(delays)} | {times} |")
        size = self.produced * RECORD_BYTES
        print(f"{size / MIB:.0f} MiB at {size / MIB / seconds:.0f} MiB/s, {written / size:.2f} bytes written a byte")
        check(
            "every record is stored and read once",
            self.produced == self.consumed == brokers.total("end_offset", "firehose"),
        )
        for name, samples, slack in ("disk use", self.disk, 256), ("memory", self.memory, 64):
            early, late = (max(itertools.chain(*part), default=0) for part in (samples[2:5], samples[7:]))
            check(f"{name} stays level", 0 < late <= early * 1.25 + slack, f"from {early:.0f} to {late:.0f} MiB")
        check(
            "disk use stays under four times what is kept, and 1 GiB",
            max(itertools.chain(*self.disk)) < 4 * self.kept / MIB + 1024,
        )
        check("SQL keeps answering", all(self.delays) and max(map(max, self.delays)) < 1000 * SQL_SECONDS_MAX)
        within(60, lambda: brokers.total("bytes", "firehose") < 1.25 * self.kept)
        kept = brokers.total("bytes", "firehose")
        check("the topic keeps about what it should", 0.75 < kept / self.kept < 1.25, kept)


def main(options: argparse.Namespace) -> None:
    require("--gib must be at least 8: memory reaches its level only after about 3 GiB", options.gib >= 8)
    with brokers.running(1) as node:
        Passage(node, options.gib).run()


if __name__ == "__main__":
    parser = brokers.parser(__doc__)
    parser.add_argument("--gib", type=float, default=10)
    brokers.launch(parser.parse_args(), main)
