"""Reads of a table that is ten times a server's memory, on three nodes and on PostgreSQL.

    cargo build --release && sudo python3 -m harness.bench.cold

Each server runs in a cgroup of its own below --cgroup, which caps its memory and its page cache together.
Isochrone gets its default share of the cap as --memory, a half, and PostgreSQL a quarter as shared_buffers.
Cold clients read any row by key. The warm client reads one of a hundred rows, alone and beside the cold
clients; its times are the median and the 99th percentile.
The run fails if a shard loses its leader during the load or the reads.
Needs PostgreSQL 15's server and pgbench.
"""

import argparse
import base64
import random
import re
import statistics
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.bench.cgroups import cgroups, confine, own_cgroup
from harness.bench.headline import CLIENTS_PER_NODE, SHARDS, split
from harness.bench.systems import System, isochrone, number, postgres
from harness.nodes import BINARY
from harness.processes import run

# Small enough for PostgreSQL to keep it in the row.
ROW_BYTES = 1600
WARM_ROWS = 100
SCRIPT = "\\set id random(0, {last})\nSELECT body FROM items WHERE id = :id;"
COLUMNS = "System|Cold, 1 client|Cold, 30 clients|Read from disk, kB|Warm, ms|Warm beside cold, ms|Leaders lost"


def load(system: System, rows: int) -> None:
    """Fills the table with text that does not compress."""
    system.sql("CREATE TABLE items (id int PRIMARY KEY, body text)")
    split(system, "items", range(0, rows, rows // SHARDS))
    rng = random.Random(1)
    for first in range(0, rows, 2000):
        lines = (
            b"%d\t%s\n" % (key, base64.b64encode(rng.randbytes(ROW_BYTES * 3 // 4)))
            for key in range(first, min(first + 2000, rows))
        )
        subprocess.run(system.psql("-c", "COPY items FROM STDIN"), input=b"".join(lines), check=True)
    system.sql("VACUUM ANALYZE items")
    system.settle()


def read_cold(system: System, port: int, rows: int, clients: int, seconds: int) -> float:
    """The reads a second."""
    with tempfile.NamedTemporaryFile("w") as script:
        print(SCRIPT.format(last=rows - 1), file=script, flush=True)
        command = ["pgbench", "-n", "-Mprepared", f"-T{seconds}", f"-c{clients}", f"-f{script.name}"]
        return float(re.findall(r"tps = ([\d.]+)", run(*command, system.address(port)))[0])


def read_warm(system: System, seconds: int) -> str:
    """The median and the 99th percentile of a read's time. It pauses between reads, and ends early."""
    with tempfile.NamedTemporaryFile("w") as script:
        print(r"\timing on", file=script)
        for n in range(100 * seconds):
            print(f"SELECT body FROM items WHERE id = {n % WARM_ROWS};\nSELECT pg_sleep(0.004);", file=script)
        script.flush()
        times = re.findall(r"^Time: ([\d.]+)", run(*system.psql("-f", script.name)), re.MULTILINE)[::2]
    percentiles = statistics.quantiles(map(float, times), n=100)
    return f"{percentiles[49]:.2f}, {percentiles[98]:.2f}"


def bytes_read(system: System) -> int:
    return sum(number(r"^read_bytes: (\d+)", Path(f"/proc/{pid}/io").read_text()) for pid in system.pids)


def measure(system: System, rows: int, seconds: int) -> int:
    """Prints a row of the table, and gives the number of lost leaders."""
    first = system.ports[0]
    read_warm(system, 1)
    warm = read_warm(system, seconds)
    one = read_cold(system, first, rows, 1, seconds)
    before = bytes_read(system)
    with ThreadPoolExecutor(len(system.ports) + 1) as pool:
        beside = pool.submit(read_warm, system, seconds)
        rates = pool.map(lambda port: read_cold(system, port, rows, CLIENTS_PER_NODE, seconds), system.ports)
        many = sum(rates)
    system.settle()
    disk = (bytes_read(system) - before) / (many * seconds) / 1000
    lost = system.counters()["leaders lost"]
    cells = f"{one:.0f} | {many:.0f} | {disk:.1f} | {warm} | {beside.result()}"
    print(f"| {system.name} | {cells} | {lost if system.is_isochrone else ''} |", flush=True)
    return lost


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", type=Path, default=BINARY)
    parser.add_argument("--before", type=Path, help="another build of Isochrone to compare with")
    parser.add_argument("--cap", type=int, default=256, help="memory of a server, in MiB")
    parser.add_argument("--times", type=float, default=10, help="size of the table, as a multiple of the cap")
    parser.add_argument("--seconds", type=int, default=10, help="length of a run")
    parser.add_argument("--cgroup", type=Path, default=own_cgroup("memory"))
    options = parser.parse_args()
    rows = int(options.times * options.cap * 2**20 / ROW_BYTES)
    flags = ["--memory", f"{options.cap // 2}MB"]
    builds = {"Before": options.before, "Isochrone": options.binary}
    starts = [postgres(1, f"-c shared_buffers={options.cap // 4}MB")]
    starts += [isochrone(name, path.resolve(), 3, flags) for name, path in builds.items() if path]
    print("|", COLUMNS.replace("|", " | "), "|\n" + "|---" * len(COLUMNS.split("|")) + "|")
    limits = dict.fromkeys(["memory.max", "memory.limit_in_bytes"], options.cap * 2**20)
    for start in starts:
        with cgroups(options.cgroup, 3, limits) as groups, start as system:
            confine(system, groups)
            if not system.is_isochrone:
                system.ports *= 3
            load(system, rows)
            lost = measure(system, rows, options.seconds)
    if lost > 0:
        sys.exit("a shard has lost its leader")


if __name__ == "__main__":
    main()
