"""Starts etcd and Isochrone for the differential test, in a network namespace that has only loopback."""

import contextlib
import itertools
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from wire import Node

START_SECONDS_MAX = 120
MEMORY = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
# The namespace is new, so every port is free.
PORTS = itertools.count(20000)


def serves(port: int) -> bool:
    with socket.socket() as probe:
        if probe.connect_ex(("127.0.0.1", port)):
            return False
    return "header" in Node(port).ask("grpc", "Range", {"key": b"a"})


class Processes(contextlib.ExitStack):
    """Servers that share a temporary directory. If one has panicked by the end, the program fails."""

    def __init__(self) -> None:
        super().__init__()
        self.work = Path(self.enter_context(tempfile.TemporaryDirectory(dir=MEMORY)))
        self.children: list[subprocess.Popen[bytes]] = []
        self.callback(self.check_logs)

    def start(self, command: list[str]) -> None:
        log = self.enter_context((self.work / f"{len(self.children)}.log").open("w"))
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}
        child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, env=environment)
        self.children.append(self.enter_context(child))
        self.callback(child.kill)

    def logs(self) -> list[str]:
        return [log.read_text(errors="replace") for log in sorted(self.work.glob("*.log"))]

    def until(self, holds: Callable[[], bool]) -> None:
        deadline = time.monotonic() + START_SECONDS_MAX
        while not holds():
            if time.monotonic() > deadline or any(child.poll() is not None for child in self.children):
                sys.exit("A server did not start:\n" + "\n".join(self.logs()))
            time.sleep(0.1)

    def check_logs(self) -> None:
        for text, word in itertools.product(self.logs(), ("panicked", "panic:")):
            if word in text:
                sys.exit("A server failed: " + text[text.index(word) :][:2000])


@contextlib.contextmanager
def etcd() -> Iterator[list[int]]:
    """Yields the client port of one member."""
    port = next(PORTS)
    client, peer = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{next(PORTS)}"
    with Processes() as processes:
        command = ["etcd", f"--data-dir={processes.work}/data", "--unsafe-no-fsync"]
        command += ["--logger=zap", "--log-level=error", f"--initial-cluster=default={peer}"]
        command += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
        command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
        processes.start(command)
        processes.until(lambda: serves(port))
        yield [port]


@contextlib.contextmanager
def isochrone(size: int) -> Iterator[list[int]]:
    """Yields the etcd ports of `size` nodes."""
    binary = os.environ.get("ISOCHRONE_BIN", "target/release/isochrone")
    ports = [next(PORTS) for _ in range(size)]
    sql, peers, http = ([f"127.0.0.1:{next(PORTS)}" for _ in ports] for _kind in range(3))
    with Processes() as processes:
        for n, port in enumerate(ports):
            command = [binary, "start", "--data", f"{processes.work}/{n}", "--memory", "1GB"]
            command += ["--stop-with-stdin", "--sql", sql[n], "--cluster", peers[n], "--http", http[n]]
            command += ["--etcd", f"127.0.0.1:{port}"]
            command += ["--join", ",".join(peers)] if size > 1 else []
            processes.start(command)
        if size > 1:
            init = [binary, "init", "--cluster", peers[0]]
            processes.until(lambda: subprocess.run(init, capture_output=True, check=False).returncode == 0)
        processes.until(lambda: all(map(serves, ports)))
        yield ports
