"""PostgreSQL and Isochrone on loopback ports with fsync on, and the counters of their processes."""

import contextlib
import dataclasses
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

POSTGRES = os.environ.get("POSTGRES_BINDIR", "/usr/lib/postgresql/15/bin")
STOP_SIGNAL = signal.Signals["SIG" + os.environ.get("STOP_SIGNAL", "KILL")]
WAIT_SECONDS_MAX = 300


@dataclasses.dataclass
class System:
    """Running servers. Clients are dealt to `ports`; only Isochrone has `http_ports` and `logs`."""

    name: str
    database: str
    ports: list[int]
    pids: list[int]
    http_ports: list[int]
    logs: Sequence[Path] = ()

    @property
    def is_isochrone(self) -> bool:
        return bool(self.http_ports)

    def address(self, port: int | None = None) -> str:
        return f"host=127.0.0.1 port={port or self.ports[0]} user=root dbname={self.database} sslmode=disable"

    def psql(self, *arguments: str) -> list[str]:
        return ["psql", "-qXAt", "-v", "ON_ERROR_STOP=1", *arguments, self.address()]

    def sql(self, statement: str) -> str:
        return run(self.psql("-c", statement))

    def processes(self) -> list[int]:
        parents = ",".join(map(str, self.pids))
        children = subprocess.run(["pgrep", "-P", parents], capture_output=True, check=False).stdout
        return self.pids + [int(pid) for pid in children.split()]

    def counters(self) -> Counter[str]:
        """Totals of all servers. A process's counters include those of the children that have ended."""
        total: Counter[str] = Counter()
        for pid in self.processes():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]
                total["cpu_us"] += sum(map(int, ticks)) * 1_000_000 // os.sysconf("SC_CLK_TCK")
                total["bytes"] += number(r"^write_bytes: (\d+)", Path(f"/proc/{pid}/io").read_text())
        for port in self.http_ports:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as answer:
                page = answer.read().decode()
            total["entries"] += number(r"^isochrone_consensus_proposals_total (\d+)", page)
            total["messages"] += number(r'^isochrone_net_frames_total\{.*"out"\} (\d+)', page)
            total["leaders lost"] += number(r"^isochrone_consensus_leaderships_lost_total (\d+)", page)
        return total

    def settle(self) -> None:
        """Waits until each server takes less than 5 % of a core."""

        def is_idle() -> bool:
            before = self.counters()
            time.sleep(2)
            return (self.counters() - before)["cpu_us"] < 100_000 * len(self.pids)

        until(f"{self.name} to become idle", is_idle)


def number(pattern: str, text: str) -> int:
    """The sum of all matches."""
    return sum(map(int, re.findall(pattern, text, re.MULTILINE)))


def run(command: list[str], user: str | None = None) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False, user=user, cwd="/")
    if done.returncode:
        sys.exit(f"{command[0]} has failed:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"gave up waiting for {what}")
        time.sleep(0.1)


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [each.getsockname()[1] for each in sockets]


@contextlib.contextmanager
def postgres(size: int, shared_buffers: str = "1GB") -> Iterator[System]:
    """A primary and `size` - 1 synchronous standbys, of which any one must have stored a commit."""
    user, ports, pids = "postgres" if os.getuid() == 0 else None, free_ports(size), []
    with tempfile.TemporaryDirectory() as work, contextlib.ExitStack() as servers:
        if user:
            shutil.chown(work, user)
        for n, port in enumerate(ports):
            data = f"{work}/{n}"
            create = ["initdb", "-A", "trust", "-E", "UTF8", "--locale=C"]
            copy = ["pg_basebackup", "-R", "-c", "fast", "-h", "127.0.0.1", "-p", str(ports[0])]
            tool, *arguments = copy if n else create
            run([f"{POSTGRES}/{tool}", "-D", data, "-U", "root", *arguments], user)
            options = f"-p {port} -h 127.0.0.1 -k '' -c shared_buffers={shared_buffers} -c max_wal_size=4GB"
            options += " -c synchronous_standby_names='ANY 1 (*)'" if size > 1 else ""
            control = [f"{POSTGRES}/pg_ctl", "-D", data, "-l", f"{data}.log", "-w"]
            run([*control, "-o", options, "start"], user)
            servers.callback(run, [*control, "-m", "immediate", "stop"], user)
            pids.append(int(Path(data, "postmaster.pid").read_text().split()[0]))
        system = System("PostgreSQL", "postgres", [ports[0]] * size, pids, [])
        standbys = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
        until("the standbys", lambda: int(system.sql(standbys)) == size - 1)
        yield system


@contextlib.contextmanager
def isochrone(name: str, binary: Path, size: int, flags: Sequence[str] = ()) -> Iterator[System]:
    """Nodes with default settings, but for `flags`."""
    ports, pids = free_ports(3 * size), []
    sql, peers, http = ([f"127.0.0.1:{port}" for port in ports[kind::3]] for kind in range(3))
    with tempfile.TemporaryDirectory() as work, contextlib.ExitStack() as nodes:
        logs = [Path(work, f"{n}.log") for n in range(size)]
        for n, log in enumerate(logs):
            command = [str(binary), "start", "--data", f"{work}/{n}", *flags]
            command += ["--sql", sql[n], "--cluster", peers[n], "--http", http[n]]
            command += ["--join", ",".join(peers)] if size > 1 else []
            output = nodes.enter_context(log.open("w"))
            node = nodes.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
            nodes.callback(node.send_signal, STOP_SIGNAL)
            pids.append(node.pid)
        if size > 1:
            run([str(binary), "init", "--cluster", peers[0]])
        until(f"{name} to start", lambda: all("ready sql" in log.read_text() for log in logs))
        try:
            yield System(name, "isochrone", ports[0::3], pids, ports[2::3], logs)
        except BaseException:
            for log in logs:
                print(f"The end of {log.name}:", *log.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
            raise
