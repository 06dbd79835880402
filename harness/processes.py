"""Processes and directories that do not outlive the script, even if it is killed."""

import contextlib
import random
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from harness.checks import CommandFailure, Failure, until

STOP_SECONDS_MAX = 60
# Below the ports of outgoing connections, so that none of those takes the port of a node that is down.
PORTS = iter(random.SystemRandom().sample(range(20_000, 32_000), 12_000))


def free_port() -> int:
    for port in PORTS:
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise Failure("no port is free")


def run(*command: str | Path, **options: Any) -> str:
    """The output of a command that must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    if done.returncode:
        raise CommandFailure(f"{' '.join(map(str, command)):.300} has failed:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def attempt(*command: str | Path) -> str | None:
    with contextlib.suppress(CommandFailure):
        return run(*command)
    return None


def guard(action: str, *arguments: str | Path) -> subprocess.Popen[bytes]:
    """A shell that runs the action when its input closes, which is at the latest when this script dies."""
    command = ["sh", "-c", f"read input; read _; {action}", "guard", *arguments]
    return subprocess.Popen(command, stdin=subprocess.PIPE, cwd="/", start_new_session=True)


@contextlib.contextmanager
def directory(keep: bool = False) -> Iterator[Path]:
    """A new directory in $TMPDIR. With `keep`, it and its parent stay unless the block runs to its end."""
    path = Path(tempfile.mkdtemp(prefix="isochrone-"))
    path.chmod(0o711)  # Some servers run as other users.
    # A server that is being killed may still create files.
    remove = 'rm -rf "$1" 2>/dev/null || { sleep 2; rm -rf "$1"; }'
    is_kept = 'find "$1" -maxdepth 2 -name .kept 2>/dev/null | grep -q .'
    with guard(f'if {is_kept}; then echo "The data and logs are in $1" >&2; else {remove}; fi', path):
        if keep:
            (path / ".kept").touch()
        yield path
        (path / ".kept").unlink(missing_ok=True)


def show(logs: Iterable[Path]) -> None:
    for log in sorted(logs):
        lines = log.read_text(errors="replace").splitlines()[-20:]
        print(f"The end of {log.name}:", *(f"  {line:.400}" for line in lines), sep="\n", file=sys.stderr)


class Child(subprocess.Popen[bytes]):
    """Gets the signal `stop` when its `with` block or the script ends. So does its group, if it leads one."""

    def __init__(self, command: Sequence[str | Path], stop: int = signal.SIGKILL, **options: Any) -> None:
        self.stop, self.is_leader = stop, options.get("process_group") == 0
        self.guard = guard(f"test $input && kill -{stop:d} {'-' * self.is_leader}$input 2>/dev/null")
        # The child gives the guard its id, so that it never runs unguarded.
        prefix = "sh", "-c", 'echo $$ >&0; exec "$@" </dev/null', "sh"
        super().__init__([*prefix, *command], stdin=self.guard.stdin, **options)

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.send_signal(self.stop)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(STOP_SECONDS_MAX)
        self.kill()
        self.wait()
        with self.guard:
            if not self.is_leader:
                self.guard.kill()


class Process(Child):
    """Appends its output to NAME.log."""

    def __init__(
        self, name: str | Path, command: Sequence[str | Path], stop: int = signal.SIGKILL, **options: Any
    ) -> None:
        self.log = Path(f"{name}.log").resolve()
        with self.log.open("ab") as log:
            self.log_start = log.tell()
            super().__init__(command, stop, stdout=log, stderr=log, **options)

    def output(self) -> str:
        with self.log.open("rb") as log:
            log.seek(self.log_start)
            return log.read().decode(errors="replace")

    def require_running(self) -> None:
        if (status := self.poll()) is not None:
            raise Failure(f"{self.log.stem} has exited with status {status}: {self.output()[-2000:]}")

    def await_output(self, text: str) -> None:
        def has_printed() -> bool:
            self.require_running()
            return text in self.output()

        until(f"{self.log.stem} prints '{text}'", has_printed, pause=0.05)
