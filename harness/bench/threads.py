"""How evenly the threads of a node share their work, under sharded writes on three nodes.

    cargo build --release && python3 -m harness.bench.threads

The nodes start the threads of a machine with --cores cores, whatever this one has. Their memory is small, so
that a short run flushes and compacts often. Processor time is read from /proc; each row shows the node that
is least even. The run fails if a Raft, apply or compaction thread does more than half of its kind's work.
The data is too small for compactions to overlap, so their threads only take turns. Needs pgbench.
"""

import argparse
import contextlib
import re
import sys
import tempfile
from collections import Counter
from pathlib import Path

from harness.bench.headline import CLIENTS_PER_NODE, drive, split
from harness.bench.systems import isochrone
from harness.nodes import BINARY

SHARDS = 16
ROWS = 20_000
SCRIPT = f"""\\set id random(0, {ROWS - 1})
INSERT INTO items VALUES (:id, repeat(md5(random()::text), 32))
ON CONFLICT (id) DO UPDATE SET body = excluded.body;
"""
# The kinds of thread that must share their work.
SCALING = ["raft", "apply", "compact"]

# Nanoseconds of processor time by kind and thread id.
Times = Counter[tuple[str, int]]


def thread_times(pid: int) -> Times:
    times: Times = Counter()
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            kind = re.sub(r"-\d+$", "", (task / "comm").read_text().strip())
            times[kind, int(task.name)] = int((task / "schedstat").read_text().split()[0])
    return times


def shares(times: Times, kind: str) -> list[float]:
    """Each thread's share of its kind's time, the largest first."""
    own = sorted((time for (of, _), time in times.items() if of == kind), reverse=True)
    return [time / sum(own) for time in own]


def report(nodes: list[Times]) -> list[str]:
    """Prints the table, and gives the kinds that fail."""
    print("| Kind | Share of the node's CPU | Each thread's share of its kind |\n|---|---|---|")
    everything: Counter[str] = Counter()
    for times in nodes:
        for (kind, _), time in times.items():
            everything[kind] += time
    even = set()
    for kind, time in everything.most_common():
        worst = max(shares(times, kind) or [1.0] for times in nodes)
        if kind in SCALING or time >= everything.total() / 1000:
            each = ", ".join(f"{share:.0%}" for share in worst if share >= 0.005)
            print(f"| {kind} | {time / everything.total():.1%} | {each} |")
        if worst[0] <= 0.5:
            even.add(kind)
    share, kind = max((time / times.total(), of) for times in nodes for (of, _), time in times.items())
    print(f"\nThe busiest thread ({kind}) takes {share:.1%} of its node's CPU.")
    return [kind for kind in SCALING if kind not in even]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", type=Path, default=BINARY)
    parser.add_argument("--cores", type=int, default=16)
    parser.add_argument("--seconds", type=int, default=60)
    options = parser.parse_args()
    flags = ["--cores", str(options.cores), "--memory", "128MB"]
    with (
        isochrone("Isochrone", options.binary.resolve(), 3, flags) as system,
        tempfile.NamedTemporaryFile("w") as script,
    ):
        print(SCRIPT, file=script, flush=True)
        system.sql("CREATE TABLE items (id int PRIMARY KEY, body text)")
        split(system, "items", range(0, ROWS, ROWS // SHARDS))
        system.settle()
        command = ["pgbench", "-n", "-Mprepared", f"-T{options.seconds}", f"-c{CLIENTS_PER_NODE}"]
        command += ["--max-tries=0", f"-f{script.name}"]
        before = [thread_times(pid) for pid in system.pids]
        result = drive(system, lambda _, port: [*command, system.address(port)])
        uneven = report([thread_times(pid) - times for pid, times in zip(system.pids, before)])
    cpu_us = result.costs["cpu_us"] / result.transactions
    print(f"{result.rate:.0f} writes a second, {cpu_us:.0f} µs of CPU each.")
    if uneven:
        sys.exit(f"one thread does more than half of the work of: {', '.join(uneven)}")


if __name__ == "__main__":
    main()
