"""PostgreSQL on loopback, with the superuser root."""

import contextlib
import os
import re
import shlex
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from harness.checks import require, until
from harness.processes import Process, directory, free_port, run

# If it is set, Isochrone imitates this major version, and is compared with it.
VERSION = os.environ.get("POSTGRES_VERSION", "")
POSTGRES = Path(os.environ.get("POSTGRES_BINDIR", f"/usr/lib/postgresql/{VERSION or 15}/bin"))
FOR_BENCHMARKS = "-c shared_buffers=1GB -c max_wal_size=4GB"
STANDBYS = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"


class Primary(NamedTuple):
    port: int
    data: Path
    pids: list[int]  # Also of its standbys.


def installed_version() -> int:
    """The major version of the programs in POSTGRES."""
    return int(re.findall(r"\d+", run(POSTGRES / "postgres", "--version"))[0])


@contextlib.contextmanager
def primary(
    options: str = "", standbys: int = 0, locale: str = "C", port: int = 0, password: str = ""
) -> Iterator[Primary]:
    """`options` are those of `postgres`. If there are standbys, any one of them must have stored a commit."""
    require(f"{POSTGRES} must have PostgreSQL {VERSION}", not VERSION or int(VERSION) == installed_version())
    user, port = None if os.getuid() else "postgres", port or free_port()
    login = f"host=127.0.0.1 port={port} user=root dbname=postgres password='{password}'"
    options += " -c synchronous_standby_names='ANY 1 (*)'" if standbys else ""
    with directory() as work, contextlib.ExitStack() as stack:
        if user:
            shutil.chown(work, user)

        def start(n: int, port: int, tool: str, *arguments: str) -> int:
            run(POSTGRES / tool, f"-D{n}", *arguments, cwd=work, user=user)
            command = [f"{POSTGRES}/postgres", *shlex.split(f"-D{n} -p{port} -h127.0.0.1 -k '' {options}")]
            server = Process(work / f"postgres{n}", command, signal.SIGQUIT, cwd=work, user=user)
            stack.enter_context(server)

            def serves() -> bool:
                server.require_running()
                return run(POSTGRES / "psql", "-XAtc", STANDBYS, login) == str(n)

            until(f"{server.log.stem} serves", serves, pause=0.05)
            return server.pid

        (work / "password").write_text(password)
        access = ["-Ascram-sha-256", "--pwfile=password"] if password else ["-Atrust"]
        pids = [start(0, port, "initdb", "-N", "-Uroot", "-EUTF8", f"--locale={locale}", *access)]
        pids += [start(n + 1, free_port(), "pg_basebackup", "-Rcfast", f"-d{login}") for n in range(standbys)]
        yield Primary(port, work / "0", pids)
