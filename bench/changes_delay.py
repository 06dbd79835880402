"""Commits about 100 rows a second to the table `ticks`, and times their way to a follower. For changes.sh.

    changes_delay.py SECONDS COMMAND..

COMMAND prints the changes. A delay starts when the writer learns of its commit, so it can be negative.
"""

import random
import re
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Iterable

import psycopg

WAIT_SECONDS_MAX = 30


def percentiles(seconds: Iterable[float]) -> str:
    cuts = statistics.quantiles(seconds, n=100, method="inclusive")
    return f"p50 {cuts[49] * 1000:.1f} ms, p99 {cuts[98] * 1000:.1f} ms"


def measure(seconds: float, writer: psycopg.Connection, lines: Iterable[bytes]) -> str:
    sent: list[float] = []
    committed: list[float] = []
    arrived: dict[int, float] = {}

    def follow() -> None:
        for line in lines:
            if tick := re.search(rb"tick-(\d+)", line):
                arrived.setdefault(int(tick[1]), time.monotonic())

    def write() -> None:
        time.sleep(random.expovariate(100))
        sent.append(time.monotonic())
        writer.execute("INSERT INTO ticks VALUES (%s)", [f"tick-{len(committed)}"])
        committed.append(time.monotonic())

    threading.Thread(target=follow, daemon=True).start()
    deadline = time.monotonic() + seconds + WAIT_SECONDS_MAX
    while not arrived and time.monotonic() < deadline:
        write()
    first, end = len(sent), time.monotonic() + seconds
    while time.monotonic() < end:
        write()
    ticks = range(first, len(sent))
    while missing := sum(n not in arrived for n in ticks):
        if time.monotonic() > deadline:
            sys.exit(f"{missing} of {len(ticks)} commits have not arrived")
        time.sleep(0.05)
    delay = percentiles(arrived[n] - committed[n] for n in ticks)
    commit = percentiles(committed[n] - sent[n] for n in ticks)
    return f"{delay} after {len(ticks)} commits, which took {commit}"


if __name__ == "__main__":
    with (
        psycopg.connect(autocommit=True) as db,
        subprocess.Popen(sys.argv[2:], stdout=subprocess.PIPE) as follower,
    ):
        try:
            assert follower.stdout
            print(measure(float(sys.argv[1]), db, follower.stdout))
        finally:
            follower.kill()
