"""Compares etcd's API on three nodes with three members of etcd: puts, linearizable reads and watches.

    sudo python3 -m harness.bench.etcd_api [--binary target/release/isochrone] [--seconds 5] [--rounds 3]

The systems alternate, each time with new directories, and the medians are printed. Values have 256 bytes. The
clients are spread over the three nodes. The delay of a watch lasts from sending a put until the last of 1,000
watchers has its event. Needs Debian's etcd-server, etcd-client and iproute2.
"""

import argparse
import collections
import contextlib
import select
import statistics
import struct
import sys
import time
from pathlib import Path

from bench import etcd_load as wire
from harness.checks import require
from harness.compat.etcd.cluster import NODES, address, read, three
from harness.namespaces import isolate
from harness.nodes import BINARY
from harness.processes import directory, run

VALUE = "v" * 256
KEYS = 10_000
WATCHERS = 1_000
WATCH_CONNECTIONS = 30
EVENTS = 200


def message(body: bytes) -> bytes:
    return struct.pack(">BI", 0, len(body)) + body


def versions() -> int:
    return sum(key["version"] for key in read("--prefix", "--keys-only", "").get("kvs", ()))


def rate(operation: str, nodes: list[int], clients: int, seconds: float) -> float:
    """Requests a second, with so many clients at each of the nodes."""
    command = [sys.executable, "-B", wire.__file__, operation, f"--endpoints={','.join(map(address, nodes))}"]
    command += [f"--keys={KEYS}", f"--value={VALUE}", f"--clients={clients}", f"--seconds={seconds}"]
    before = versions()
    per_second, count, _ = run(*command).split()
    puts = 0 if operation == "get" else int(count)
    require("the versions do not add up to the acknowledged puts", versions() == before + puts)
    return float(per_second)


class Watchers(wire.Connection):
    """A connection on which each stream watches one key."""

    def __init__(self, node: int, key: bytes, count: int) -> None:
        super().__init__(address(node), "Watch", 0, service="Watch")
        self.send([message(wire.field(1, wire.field(1, key)))] * count, ends=False)


def await_responses(connections: list[Watchers]) -> None:
    """Returns when each stream has received something, and forgets that."""
    while waiting := [each for each in connections if not all(each.in_flight.values())]:
        for connection in select.select(waiting, [], [], 60)[0] or sys.exit("a watcher gets no response"):
            connection.receive()
            connection.send([])
    for connection in connections:
        connection.in_flight = dict.fromkeys(connection.in_flight, 0)


def watch_delays(leader: int) -> list[float]:
    """The delays of some puts, in milliseconds and in ascending order."""
    counts = collections.Counter(n % WATCH_CONNECTIONS for n in range(WATCHERS))
    watchers = [Watchers(NODES[n % len(NODES)], b"watched", count) for n, count in counts.items()]
    await_responses(watchers)
    writer, delays = wire.Connection(address(leader), "Put", 1), []
    for _ in range(EVENTS):
        began = time.monotonic()
        writer.send([message(wire.field(1, b"watched") + wire.field(2, b"changed"))])
        await_responses(watchers)
        delays.append(1000 * (time.monotonic() - began))
        while writer.in_flight:
            writer.receive()
    return sorted(delays)


def measure(binary: Path | None, seconds: float) -> dict[str, float]:
    with directory() as work, contextlib.chdir(work), three(binary) as cluster:
        rate("fill", list(NODES), 64, seconds)
        leader, figures = cluster.leader(), {}
        for operation, name in ("get", "Linearizable reads"), ("put", "Puts"):
            figures[f"{name} a second, 1 client"] = rate(operation, [leader], 1, seconds)
            figures[f"{name} a second, 192 clients"] = rate(operation, list(NODES), 64, seconds)
        delays = watch_delays(leader)
        figures["Delay to 1,000 watchers, p50 in ms"] = statistics.median(delays)
        figures["The same, p99"] = delays[len(delays) * 99 // 100 - 1]
        return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", type=Path, default=BINARY)
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    isolate()
    systems = (args.binary.resolve(), None)
    rounds = [[measure(system, args.seconds) for system in systems] for _ in range(args.rounds)]
    print("| | Isochrone | etcd | Isochrone / etcd |\n|---|---|---|---|")
    for name in rounds[0][0]:
        ours, theirs = (statistics.median(each[system][name] for each in rounds) for system in (0, 1))
        digits = 0 if "a second" in name else 1
        print(f"| {name} | {ours:.{digits}f} | {theirs:.{digits}f} | {ours / theirs:.2f} |")


if __name__ == "__main__":
    main()
