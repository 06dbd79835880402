"""What an application's scenario works with: its processes, the database, and checks."""

import contextlib
import os
import pathlib
import shlex
import signal
import subprocess
import urllib.request
from collections.abc import Callable
from typing import Any

import psycopg

from harness import ROOT
from harness.checks import until
from harness.nodes import Cluster
from harness.postgres import VERSION

PROGRAMS = ROOT / "compat/apps/programs"
WAIT_SECONDS_MAX = 600


def three_nodes(logs: pathlib.Path) -> Cluster:
    # With `--postgres 18`, the applications must get their level without asking for it.
    flags = [] if VERSION == "18" else ["--default-isolation=read-committed"]
    return Cluster(3, ["--memory=2GB"], init_flags=flags, logs=logs)


class Scenario:
    """Each process writes to NAME.log in `work`. `nodes` is None with PostgreSQL."""

    def __init__(self, installed: pathlib.Path, work: pathlib.Path, port: int, nodes: Cluster | None) -> None:
        self.installed, self.work, self.port, self.nodes = installed, work, port, nodes
        self.url = f"postgresql://root@127.0.0.1:{port}/isochrone"
        self.env = {
            "PATH": f"{installed}/env/bin:{installed}/node_modules/.bin:/usr/bin:/bin",
            "HOME": str(work),
            "LANG": "C.UTF-8",
            "PYTHONPATH": str(PROGRAMS),
            "PYTHONPYCACHEPREFIX": str(installed / "bytecode"),
            "DO_NOT_TRACK": "1",
            "DATABASE_URL": self.url,
        }
        self.user: str | None = None
        self.directory = work
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str, command: str) -> None:
        with open(self.work / f"{name}.log", "a") as log:
            self.running[name] = subprocess.Popen(
                shlex.split(command),
                cwd=self.directory,
                env=self.env,
                user=self.user,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def finish(self, name: str) -> None:
        """Waits for a process, which must succeed."""
        until(f"{name} to finish", lambda: self.running[name].poll() is not None, 0.5, WAIT_SECONDS_MAX)
        expect(f"the exit status of {name}", self.running.pop(name).returncode, 0)

    def call(self, name: str, command: str) -> None:
        self.start(name, command)
        self.finish(name)

    def kill(self, name: str) -> None:
        process = self.running.pop(name)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def log(self, name: str) -> str:
        return (self.work / f"{name}.log").read_text(errors="replace")

    def close(self) -> None:
        for name in list(self.running):
            self.kill(name)

    def until(self, what: str, holds: Callable[[], object]) -> None:
        """Waits for a condition, and fails at once if a process has failed."""

        def check() -> object:
            for name, process in self.running.items():
                if process.poll():
                    raise AssertionError(f"{name} has exited with status {process.returncode}")
            return holds()

        until(what, check, 0.5, WAIT_SECONDS_MAX)

    def until_none(self, sql: str) -> None:
        self.until(f"no rows of {sql}", lambda: not self.rows(sql))

    def until_serving(self, url: str) -> None:
        def answers() -> bool:
            with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=10):
                return True
            return False

        self.until(url, answers)

    def rows(self, sql: str) -> list[tuple[Any, ...]]:
        with psycopg.connect(self.url, autocommit=True) as connection:
            cursor = connection.execute(sql.encode())
            return cursor.fetchall() if cursor.description else []

    def value(self, sql: str) -> Any:
        return self.rows(sql)[0][0]

    def expect_rows(self, sql: str, *want: tuple[Any, ...]) -> None:
        expect(sql, self.rows(sql), list(want))


def pypi(*requirements: str) -> str:
    """The command that installs Python packages."""
    return f"uv -q venv env && uv -q pip install -p env {shlex.join(requirements)}"


def expect(what: str, got: object, want: object) -> None:
    if got != want:
        raise AssertionError(f"{what}: got {got!r:.300}, expected {want!r:.300}")
