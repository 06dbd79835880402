"""Checks that latency, memory and disk use stay level under a long mixed load on three nodes.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.endurance.steady [--minutes 60]

The load has transfers, a queue, topics, keys, the consumer of a slot, and a backup every minute. Old versions
are kept for a twelfth of the run. Level means that the last three tenths are at most a quarter, and a constant,
above the third to the fifth: by their peaks for memory and disk, and by p50 and p99 for latency. It needs the
machine alone or a constant share of it, iproute2, confluent-kafka and psycopg.
"""

import argparse
import re
import time
from pathlib import Path

from harness.checks import check, require
from harness.compat.endurance import loads
from harness.compat.endurance.nodes import Nodes, brokers, http

MIB = brokers.MIB
# A quarter of the nodes' memory. A short run may end before the cache is full.
CACHE_MIB = 128
EARLY, LATE = (2, 5), (7, 10)


class Series:
    """Values with their monotonic times. `slack` is what they may rise by, beyond a quarter."""

    def __init__(self, name: str, percent: int, slack: float, points: list[tuple[float, float]]) -> None:
        self.name, self.percent, self.slack, self.points = name, percent, slack, points

    def between(self, start: float, end: float) -> float:
        return brokers.percentile([value for at, value in self.points if start <= at < end], self.percent)


def measure_memory(node: int) -> tuple[float, float]:
    """The MiB in the block cache and in the rest of the process, without mapped files."""
    page = http("http", node, "/metrics")
    cache, resident = (
        float(re.findall(rf"(?m)^isochrone_{name}_bytes (.*)", page)[0]) / MIB
        for name in ("storage_cache", "memory_resident")
    )
    return cache, resident - cache


def judge(series: list[Series], began: float, seconds: float) -> None:
    marks, risen = [began + seconds * n / 10 for n in range(11)], []
    print("| Tenth |", *(f"{n} |" for n in range(1, 11)), "\n" + "|---" * 11 + "|")
    for each in series:
        print(f"| {each.name} |", *(f"{each.between(*marks[n : n + 2]):.1f} |" for n in range(10)))
        early, late = (each.between(marks[start], marks[end]) for start, end in (EARLY, LATE))
        if not late <= early * 1.25 + each.slack:
            risen.append(f"{each.name}: from {early:.1f} to {late:.1f}")
    check("latency, memory and disk use stay level", not risen, risen)


def check_backups(place: Path, minutes: int) -> None:
    failed = brokers.sql("SELECT description, error FROM isochrone.jobs WHERE error IS NOT NULL")
    check("no job has failed", not failed, failed)
    backups = len(brokers.sql(f"SHOW BACKUPS IN '{place}'"))
    check(f"the schedule has taken {backups} backups", backups >= minutes - 1)
    brokers.sql(f"RESTORE TABLE accounts AS restored FROM '{place}'")
    restored = brokers.sql("SELECT count(*), sum(balance), bool_or(balance > 0) FROM restored")
    check("the last backup is consistent", restored == [(loads.Transfers.ACCOUNTS, 0, True)], restored)


def main(options: argparse.Namespace) -> None:
    require("--minutes must be at least 12", options.minutes >= 12)
    nodes, seconds = Nodes(3, memory="512MB"), options.minutes * 60
    with brokers.workspace(), nodes:
        brokers.sql(f"SET CLUSTER SETTING gc.ttlseconds = {seconds // 12}")
        work = [loads.Transfers(), loads.Queue(), loads.Records(), loads.Keys(), loads.Slot()]
        place = Path("backups").resolve()
        brokers.sql(f"CREATE SCHEDULE often FOR BACKUP INTO '{place}' EVERY '1 minute' FULL EVERY '10 minutes'")
        cache, rest = Series("Block cache, MiB", 100, CACHE_MIB, []), Series("Other memory, p50 in MiB", 50, 0, [])
        memory, disk = Series("Peak RSS, MiB", 100, 32, []), Series("Peak disk, MiB", 100, 64, [])
        began = time.monotonic()
        with loads.running(work):
            while (now := time.monotonic()) < began + seconds:
                loads.await_progress(nodes, work, 20)
                for node in nodes.nodes:
                    memory.points.append((now, nodes.figures("status", node)["VmRSS"] / 1024))
                    for series, mib in zip((cache, rest), measure_memory(node)):
                        series.points.append((now, mib))
                    disk.points.append((now, brokers.disk_use(f"node{node}") / MIB))
        latencies = [
            Series(f"{type(load).__name__}, p{percent} in ms", percent, slack, [(at, 1000 * s) for at, s in load.steps])
            for load in work
            for percent, slack in ((50, 1), (99, 10))
        ]
        judge([memory, cache, rest, disk, *latencies], began, seconds)
        nodes.check_replicas()
        check_backups(place, options.minutes)
        errors = {code: text for load in work for code, text in load.last_errors.items() if code != "40001"}
        check("clients have met no error but conflicts", not errors, errors)


if __name__ == "__main__":
    parser = brokers.parser(__doc__)
    parser.add_argument("--minutes", type=int, default=60)
    brokers.launch(parser.parse_args(), main)
