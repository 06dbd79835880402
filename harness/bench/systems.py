"""PostgreSQL and Isochrone on loopback ports with fsync on, and the counters of their processes."""

import contextlib
import dataclasses
import os
import re
import subprocess
import time
import urllib.request
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from harness.checks import until
from harness.nodes import Cluster
from harness.postgres import FOR_BENCHMARKS, primary
from harness.processes import run

WAIT_SECONDS_MAX = 300


@dataclasses.dataclass
class System:
    """Running servers. Clients are dealt to `ports`; only Isochrone has `http_ports`."""

    name: str
    database: str
    ports: list[int]
    pids: list[int]
    http_ports: list[int]
    is_split_by_hand: bool = True  # Whether the workloads use SPLIT AT.

    @property
    def is_isochrone(self) -> bool:
        return bool(self.http_ports)

    def address(self, port: int | None = None) -> str:
        return f"host=127.0.0.1 port={port or self.ports[0]} user=root dbname={self.database} sslmode=disable"

    def psql(self, *arguments: str) -> list[str]:
        return ["psql", "-qXAt", "-v", "ON_ERROR_STOP=1", *arguments, self.address()]

    def sql(self, statement: str) -> str:
        return run(*self.psql("-c", statement))

    def processes(self) -> list[int]:
        parents = ",".join(map(str, self.pids))
        children = subprocess.run(["pgrep", "-P", parents], capture_output=True, check=False).stdout
        return self.pids + [int(pid) for pid in children.split()]

    def processor_times(self) -> list[int]:
        """Of each node of Isochrone."""
        return [processor_time(pid) for pid in self.pids]

    def counters(self) -> Counter[str]:
        """Totals of all servers. A process's counters include those of the children that have ended."""
        total: Counter[str] = Counter()
        for pid in self.processes():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                total["cpu_us"] += processor_time(pid)
                total["bytes"] += number(r"^write_bytes: (\d+)", Path(f"/proc/{pid}/io").read_text())
        for port in self.http_ports:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as answer:
                page = answer.read().decode()
            total["entries"] += number(r"^isochrone_consensus_proposals_total (\d+)", page)
            total["messages"] += number(r'^isochrone_net_frames_total\{.*"out"\} (\d+)', page)
            total["steps"] += number(r"^isochrone_placement_(?:merges|moves|splits)_total\S* (\d+)", page)
            total["elections"] += number(r"^isochrone_consensus_elections_won_total (\d+)", page)
            total["leaders lost"] += number(r"^isochrone_consensus_leaderships_lost_total (\d+)", page)
        return total

    def settle(self) -> None:
        """Waits until each server takes less than 5 % of a core."""

        def is_idle() -> bool:
            before = self.counters()
            time.sleep(2)
            return (self.counters() - before)["cpu_us"] < 100_000 * len(self.pids)

        until(f"{self.name} is idle", is_idle, 0.1, WAIT_SECONDS_MAX)


def processor_time(pid: int) -> int:
    """In microseconds."""
    ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]
    return sum(map(int, ticks)) * 1_000_000 // os.sysconf("SC_CLK_TCK")


def number(pattern: str, text: str) -> int:
    """The sum of all matches."""
    return sum(map(int, re.findall(pattern, text, re.MULTILINE)))


@contextlib.contextmanager
def postgres(size: int, options: str = "") -> Iterator[System]:
    """A primary and `size` - 1 synchronous standbys, of which any one must have stored a commit."""
    with primary(f"{FOR_BENCHMARKS} {options}", size - 1) as server:
        yield System("PostgreSQL", "postgres", [server.port] * size, server.pids, [])


@contextlib.contextmanager
def isochrone(name: str, binary: Path, size: int, flags: Sequence[str] = ()) -> Iterator[System]:
    """Nodes with default settings, but for `flags`."""
    with Cluster(size, flags, binary=binary) as nodes:
        yield System(name, "isochrone", nodes.ports(), nodes.pids(), nodes.ports("http"))
