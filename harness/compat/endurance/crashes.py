"""Checks that the real storage engine loses nothing when processes are killed and disks lose their power.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.endurance.crashes [--kills 1000] [--power-cuts 200] [--seed S]

Four nodes serve SQL, topics and keys. They have little memory, so that they often flush and compact, and
replicas keep moving, so that they ingest snapshots. A fault strikes one node, two or all, and counts once for
each. Half of the faults wait until a victim creates a file of its engine, and some strike again during the
restart. A power cut shuts ext4 down without a flush of its journal, which loses all that was not synced.

Nodes seldom live long enough in that part to free the space of deleted rows. So further power cuts wait for that.

The seed fixes the random choices, but not the timing. Needs root, e2fsprogs, iproute2, confluent-kafka and psycopg.
"""

import argparse
import collections
import contextlib
import os
import random
import re
import time
from collections.abc import Iterable
from pathlib import Path

from harness.checks import CommandFailure, check, require, within
from harness.compat.endurance import loads
from harness.compat.endurance.nodes import Nodes, brokers, storage_metrics
from harness.faults import cut_power, disk, restore_power

NODES = (1, 2, 3, 4)
# Faults between two moves of the replicas, and between two checks of all data.
MOVE_ROUNDS, CHECK_ROUNDS = 5, 50
ENGINE_WORK = ("flushes_total", "compactions_total", "ingested_bytes_total")
# What the first thread of compactions is to be struck at.
COLLECTOR_WORK = (("reads tables", "rchar", 1 << 20), ("writes tables", "wchar", 1 << 20))
COLLECTED_ROWS, FILLS_MAX = 20_000, 5
# The nodes that have replicas while the collectors are struck.
HOLDERS = NODES[:3]


def check_power_cut(node: int) -> None:
    probe = Path(f"disk{node}/probe")
    with probe.open("wb", buffering=0) as file:
        file.write(b"synced")
        os.fsync(file.fileno())
        file.write(b" and not synced")
    cut_power(node)
    restore_power(node)
    check("a power cut keeps only what was synced", probe.read_bytes() == b"synced", probe.read_bytes())


class Machines(Nodes):
    """Each node has a file system of its own."""

    def strike(self, victims: list[int], cuts_power: bool) -> None:
        """The processes stop first, so that none sees its disk go, or outlives another."""
        if cuts_power:
            self.kill(*victims, then=cut_power)
            for node in victims:
                restore_power(node)
        else:
            self.kill(*victims)


def engine_files(victims: list[int]) -> set[Path]:
    folders = [Path(f"node{node}/store", name) for node in victims for name in ("tree/tables", "values")]
    return {file for folder in folders for file in folder.glob("*")}


class Faults:
    def __init__(self, machines: Machines, options: argparse.Namespace) -> None:
        self.machines, self.chance = machines, random.Random(options.seed)
        self.goals = collections.Counter({"kills": options.kills, "power cuts": options.power_cuts})
        self.counts: collections.Counter[str] = collections.Counter()

    def left(self) -> collections.Counter[str]:
        return self.goals - self.counts

    def note_work(self, nodes: Iterable[int]) -> None:
        """The counters start again with the process."""
        for node in nodes:
            with contextlib.suppress(CommandFailure):
                self.counts.update({name: n for name, n in storage_metrics(node).items() if name in ENGINE_WORK})

    def strike(self) -> None:
        chance = self.chance
        victims = chance.sample(NODES, chance.choice((1, 1, 2, 4)))
        self.note_work(victims)
        files = engine_files(victims)
        if chance.random() < 0.5 and within(3, lambda: engine_files(victims) - files, pause=0.005):
            self.counts["faults within 30 ms of a new file"] += 1
        time.sleep(chance.uniform(0, 0.025))
        while self.left():
            kind = chance.choice(list(self.left().elements()))
            self.machines.strike(victims, kind == "power cuts")
            self.counts.update(
                {kind: len(victims), "faults": 1, "faults of all nodes": int(len(victims) == len(NODES))}
            )
            self.machines.launch(*victims)
            if chance.random() < 0.75:
                break
            time.sleep(chance.uniform(0, 1))
        self.machines.await_service()

    def run(self, work: list[loads.Load]) -> None:
        for number in range(CHECK_ROUNDS):
            if number % MOVE_ROUNDS == 0:
                loads.rows(f"SET CLUSTER SETTING constraints = '[-zone=z{self.chance.choice(NODES)}]'")
            loads.await_progress(self.machines, work, self.chance.randint(3, 20))
            if not self.left():
                return
            self.strike()


def await_collector(machines: Machines, counter: str, least_bytes: int) -> list[int]:
    """The nodes whose compaction is first to read or write so much in a second. It waits a minute."""
    files = {}
    for node, process in machines.nodes.items():
        for thread in Path(f"/proc/{process.pid}/task").iterdir():
            # Other threads come and go.
            with contextlib.suppress(OSError):
                if (thread / "comm").read_text() == "compact-0\n":
                    files[node] = thread / "io"

    def count(node: int) -> int:
        return int(re.findall(rf"{counter}: (\d+)", files[node].read_text())[0])

    def at_work() -> list[int]:
        return [node for node in HOLDERS if count(node) >= before[node] + least_bytes]

    for _ in range(60):
        before = {node: count(node) for node in HOLDERS}
        if within(1, at_work, pause=0.001):
            return at_work()
    return []


def read_thinned() -> list[tuple[int, bytes]]:
    """Reads in pages, because one scan could outlast the table's old versions (72000)."""
    rows: list[tuple[int, bytes]] = []
    query = "SELECT id, body FROM thinned WHERE id > {} ORDER BY id LIMIT 1000"
    while page := loads.rows(query.format(rows[-1][0] if rows else -1)):
        rows += page
    return rows


def strike_collectors(machines: Machines, cuts: int) -> None:
    """Gives the collectors work by deleting seven rows of eight. The others must survive."""
    brokers.sql("SET CLUSTER SETTING constraints = '[-zone=z4]'")
    brokers.sql("CREATE TABLE thinned (id int PRIMARY KEY, body bytea)")
    brokers.sql("ALTER TABLE thinned CONFIGURE ZONE USING gc.ttlseconds = 5")
    kept: list[tuple[int, bytes]] = []

    def fill() -> None:
        rows = [(8 * len(kept) + n, random.randbytes(2000)) for n in range(COLLECTED_ROWS)]
        for first in range(0, len(rows), 200):
            values = ", ".join(f"({number}, '\\x{body.hex()}')" for number, body in rows[first : first + 200])
            loads.rows(f"INSERT INTO thinned VALUES {values} ON CONFLICT DO NOTHING")
        loads.rows("DELETE FROM thinned WHERE id % 8 <> 0")
        kept.extend(rows[::8])

    for cut in range(cuts):
        work, counter, least_bytes = COLLECTOR_WORK[cut % len(COLLECTOR_WORK)]
        for _ in range(FILLS_MAX):
            fill()
            if victims := await_collector(machines, counter, least_bytes):
                break
        require(f"no collector {work}", bool(victims), "")
        time.sleep(random.uniform(0, 0.01))
        machines.strike(victims, cuts_power=True)
        machines.start(*victims)
        check(f"{len(kept)} rows survive a power cut while a collector {work}", read_thinned() == kept)
        machines.check_replicas()


def main(options: argparse.Namespace) -> None:
    print(f"Seed {options.seed}", flush=True)
    random.seed(options.seed)
    with brokers.workspace(), contextlib.ExitStack() as stack:
        for node in NODES:
            stack.enter_context(disk(node))
        check_power_cut(1)
        machines = stack.enter_context(Machines(3, memory="128MB"))
        machines.start(4)
        brokers.sql("SET CLUSTER SETTING gc.ttlseconds = 120")
        work, faults = [loads.Transfers(), loads.Records(), loads.Keys()], Faults(machines, options)
        with loads.running(work, pause=0):
            loads.await_progress(machines, work, 200)
        while faults.left():
            with loads.running(work):
                faults.run(work)
            machines.check_replicas()
            print(f"      {dict(faults.counts)}", flush=True)
        strike_collectors(machines, options.collector_cuts)
        faults.note_work(NODES)
        check("the engines have flushed, compacted and ingested", all(map(faults.counts.get, ENGINE_WORK)))


if __name__ == "__main__":
    parser = brokers.parser(__doc__)
    parser.add_argument("--kills", type=int, default=1000)
    parser.add_argument("--power-cuts", type=int, default=200)
    parser.add_argument("--collector-cuts", type=int, default=20)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    brokers.launch(parser.parse_args(), main)
