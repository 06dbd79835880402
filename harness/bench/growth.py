"""One node whose data grows to many times its memory, and then loses half of it.

    cargo build --release && sudo python3 -m harness.bench.growth
    sudo python3 -m harness.bench.growth expiry --before OTHER-BINARY

The part load copies rows in key order, and kills and restarts the node after each slice. A cgroup caps its memory
and its page cache together. The part expiry deletes every second row of a table, and overwrites every second key of a
compacted topic. It then compares the files of the idle node with what is live. Rows and records do not compress.
"""

import argparse
import base64
import contextlib
import os
import random
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from harness.bench.cgroups import cgroups, own_cgroup
from harness.bench.headline import print_heading, require
from harness.bench.systems import System, number
from harness.checks import within
from harness.nodes import BINARY, Cluster

ROW_BYTES, COPY_ROWS = 1_000, 20_000
RECORD_BYTES = 8_000
# The expiry waits for this ratio of the files to the live bytes, and at most so long.
SPACE_RATIO, EXPIRY_SECONDS_MAX = 1.3, 300


@contextlib.contextmanager
def capped_node(binary: Path, options: argparse.Namespace) -> Iterator[Cluster]:
    limits = dict.fromkeys(["memory.max", "memory.limit_in_bytes"], options.cap << 20)
    with cgroups(options.cgroup, 1, limits) as (group,):
        wrapper = ["sh", "-c", f'echo $$ >{group}/cgroup.procs && exec "$@"', "sh"]
        with Cluster(1, ["--memory", f"{options.cap // 2}MB"], binary=binary.resolve(), wrapper=wrapper) as node:
            system_of(node).sql("CREATE TABLE items (id int PRIMARY KEY, body text)")
            yield node


def system_of(node: Cluster) -> System:
    return System("Isochrone", "isochrone", node.ports(), node.pids(), node.ports("http"))


def stored_bytes(node: Cluster) -> int:
    total = 0
    for folder, _, names in os.walk(f"{node.work}/node1/store"):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += Path(folder, name).stat().st_size
    return total


def copy(system: System, ids: range) -> None:
    rng = random.Random(1)
    bodies = [base64.b64encode(rng.randbytes(ROW_BYTES * 3 // 4)) for _ in range(COPY_ROWS)]
    for first in ids[::COPY_ROWS]:
        lines = b"".join(b"%d\t%s\n" % row for row in zip(range(first, ids.stop), bodies))
        subprocess.run(system.psql("-c", "COPY items FROM STDIN"), input=lines, check=True)


def load(node: Cluster, options: argparse.Namespace) -> None:
    print_heading("GB|MB a second|Bytes written for each byte|Most memory, MiB|Restart, s|Files, GB")
    rows = int(options.gigabytes * 1e9) // ROW_BYTES // options.slices
    for end in range(rows, (options.slices + 1) * rows, rows):
        system, began = system_of(node), time.monotonic()
        before = system.counters()
        copy(system, range(end - rows, end))
        rate, written = rows * ROW_BYTES / (time.monotonic() - began), (system.counters() - before)["bytes"]
        memory = number(r"^VmHWM:\s+(\d+)", Path(f"/proc/{system.pids[0]}/status").read_text()) >> 10
        node.kill(1)
        began = time.monotonic()
        node.start(1)
        require(system_of(node), f"count(*) = 2 FROM items WHERE id IN (0, {end - 1})")
        cells = [f"{end * ROW_BYTES / 1e9:.1f}", f"{rate / 1e6:.0f}", f"{written / rows / ROW_BYTES:.1f}", str(memory)]
        cells += [f"{time.monotonic() - began:.1f}", f"{stored_bytes(node) / 1e9:.1f}"]
        print("|", " | ".join(cells), "|", flush=True)


def report_space(node: Cluster, what: str, live_bytes: int) -> None:
    began, before = time.monotonic(), stored_bytes(node)
    within(EXPIRY_SECONDS_MAX, lambda: stored_bytes(node) <= SPACE_RATIO * live_bytes, pause=1)
    ratios = f"{before / live_bytes:.2f} | {stored_bytes(node) / live_bytes:.2f}"
    print(f"| {what} | {live_bytes / 1e6:.0f} | {ratios} | {time.monotonic() - began:.0f} |", flush=True)


def expiry(node: Cluster, options: argparse.Namespace) -> None:
    print_heading("Garbage|Live, MB|Files at first, to that|At the end|Seconds")
    system, rows = system_of(node), options.megabytes * 10**6 // ROW_BYTES
    system.sql("SET CLUSTER SETTING gc.ttlseconds = 1")
    copy(system, range(rows))
    for first in range(0, rows, COPY_ROWS):
        system.sql(f"DELETE FROM items WHERE id >= {first} AND id < {first + COPY_ROWS} AND id % 2 = 0")
    live_bytes = rows // 2 * ROW_BYTES
    report_space(node, "every second row", live_bytes)

    eager = "segment_ms = 100, max_compaction_lag_ms = 100, min_cleanable_dirty_ratio = 0.01"
    system.sql(f"CREATE TOPIC latest WITH (cleanup_policy = 'compact', retention_ms = -1, {eager})")
    keys, rng = live_bytes // RECORD_BYTES, random.Random(2)
    system.sql("DROP TABLE items")
    system.sql("PURGE DROPPED TABLES")
    publish = "SELECT isochrone.publish('latest', '{}', '\\x{}'::bytea);\n".format
    for step in 1, 2:
        script = "".join(publish(key, rng.randbytes(RECORD_BYTES).hex()) for key in range(0, keys, step))
        subprocess.run(system.psql("-o", os.devnull), input=script.encode(), check=True)
    report_space(node, "every second key of a compacted topic", keys * RECORD_BYTES)


def main() -> None:
    parts = {"load": load, "expiry": expiry}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("parts", nargs="*", default=list(parts))
    parser.add_argument("--binary", type=Path, default=BINARY)
    parser.add_argument("--before", type=Path, help="another build of Isochrone to compare with")
    parser.add_argument("--cap", type=int, default=1024, help="memory of the node, in MiB")
    parser.add_argument("--gigabytes", type=float, default=10, help="of the load")
    parser.add_argument("--slices", type=int, default=5, help="of the load")
    parser.add_argument("--megabytes", type=int, default=400, help="of the table that loses half of its rows")
    parser.add_argument("--cgroup", type=Path, default=own_cgroup("memory"))
    options = parser.parse_args()
    if unknown := set(options.parts) - set(parts):
        parser.error(f"there is no part named {unknown.pop()}")
    for part in options.parts:
        for binary in filter(None, [options.before, options.binary]):
            print(f"\nThe part {part} with {binary}:\n")
            with capped_node(binary, options) as node:
                parts[part](node, options)


if __name__ == "__main__":
    main()
