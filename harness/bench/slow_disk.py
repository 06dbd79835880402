"""Loads on three nodes whose disks write only a few megabytes a second, beside small commits and splits.

    cargo build --release && sudo python3 -m harness.bench.slow_disk

Each node has a file system of its own on a loop device, whose writes a cgroup throttles. One client updates a row of
another table by its key, and one splits that table. Any error ends the run. Rows do not compress. Needs e2fsprogs.
"""

import argparse
import contextlib
import itertools
import os
import random
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.bench.cgroups import cgroups, own_cgroup
from harness.bench.headline import print_heading, require
from harness.bench.systems import System
from harness.faults import disk
from harness.nodes import BINARY, Cluster
from harness.processes import directory

ROW_BYTES, COPY_ROWS = 800, 5_000


@contextlib.contextmanager
def throttled(binary: Path, options: argparse.Namespace) -> Iterator[System]:
    with contextlib.ExitStack() as stack:
        work = stack.enter_context(directory())
        stack.enter_context(contextlib.chdir(work))
        for node in 1, 2, 3:
            stack.enter_context(disk(node))
            number, rate = os.stat(f"disk{node}").st_dev, int(options.megabytes * 1e6)
            device = f"{os.major(number)}:{os.minor(number)}"
            limits = {"io.max": f"{device} wbps={rate}", "blkio.throttle.write_bps_device": f"{device} {rate}"}
            (group,) = stack.enter_context(cgroups(options.cgroup, 1, limits))
            Path(f"cgroup{node}").symlink_to(group)
        wrapper = ["sh", "-c", f'echo $$ >{work}/cgroup{{n}}/cgroup.procs && exec "$@"', "sh"]
        nodes = stack.enter_context(Cluster(3, ["--memory=256MB"], binary=binary, wrapper=wrapper, work=work))
        yield System("Isochrone", "isochrone", nodes.ports(), nodes.pids(), nodes.ports("http"))


def copy(system: System, table: str, ids: Sequence[int], rows_each: int) -> None:
    for first in range(0, len(ids), rows_each):
        lines = (f"{n}\t{random.randbytes(ROW_BYTES // 2).hex()}\n" for n in ids[first : first + rows_each])
        subprocess.run(system.psql("-c", f"COPY {table} FROM STDIN"), input="".join(lines).encode(), check=True)


def repeat(system: System, statements: Iterator[str], pause: float, ended: threading.Event) -> list[float]:
    """The seconds of each statement, with those of its login."""
    times = []
    while True:
        began = time.monotonic()
        system.sql(next(statements))
        times.append(time.monotonic() - began)
        if ended.wait(pause):
            return times


def measure(system: System, name: str, load: Callable[[], object], splits: Iterator[str]) -> None:
    ended, began = threading.Event(), time.monotonic()
    with ThreadPoolExecutor() as pool:
        commits = pool.submit(repeat, system, itertools.repeat("UPDATE small SET n = n + 1 WHERE id = 0"), 0.2, ended)
        splitting = pool.submit(repeat, system, splits, 8, ended)
        try:
            load()
        finally:
            ended.set()
    cells = time.monotonic() - began, statistics.median(commits.result()), max(commits.result()), max(splitting.result())
    print(f"| {name} |", " | ".join(f"{cell:.1f}" for cell in cells), "|", flush=True)


def run(system: System, rows: int) -> None:
    system.sql("CREATE TABLE small (id int PRIMARY KEY, n int); INSERT INTO small VALUES (0, 0)")
    for table in "abc":
        system.sql(f"CREATE TABLE {table} (id int PRIMARY KEY, body text)")
    splits = (f"ALTER TABLE small SPLIT AT VALUES ({n})" for n in itertools.count(1))
    loads: dict[str, Callable[[], object]] = {
        "One COPY": lambda: copy(system, "a", range(rows), rows),
        "CREATE INDEX": lambda: system.sql("CREATE INDEX ON a (left(body, 300))"),
        "Many COPYs": lambda: copy(system, "b", range(rows // 2), COPY_ROWS),
        "Scattered keys": lambda: copy(system, "c", random.sample(range(rows // 2), rows // 2), COPY_ROWS),
    }
    print_heading("Seconds|Load|Small commit, median|Slowest|Slowest split")
    for name, load in loads.items():
        measure(system, name, load, splits)
    for table, count in ("a", rows), ("b", rows // 2), ("c", rows // 2):
        require(system, f"count(*) = {count} FROM {table}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", type=Path, default=BINARY)
    parser.add_argument("--megabytes", type=float, default=4, help="that each disk writes in a second")
    parser.add_argument("--rows", type=int, default=150_000)
    parser.add_argument("--cgroup", type=Path, default=own_cgroup("blkio"))
    options = parser.parse_args()
    random.seed(1)
    with throttled(options.binary.resolve(), options) as system:
        run(system, options.rows)


if __name__ == "__main__":
    main()
