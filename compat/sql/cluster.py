"""Starts a cluster of Isochrone nodes on loopback ports in a temporary directory.

ISOCHRONE_BIN names the binary. With TMPDIR=/dev/shm, commits do not wait for a disk.
"""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from servers import free_ports

START_SECONDS_MAX = 120
STOP_SIGNAL = signal.Signals["SIG" + os.environ.get("STOP_SIGNAL", "KILL")]


def until(holds: Callable[[], bool], logs: list[Path]) -> None:
    deadline = time.monotonic() + START_SECONDS_MAX
    while not holds():
        if time.monotonic() > deadline:
            sys.exit("Isochrone did not start:\n" + "\n".join(log.read_text() for log in logs))
        time.sleep(0.1)


@contextlib.contextmanager
def cluster(size: int) -> Iterator[list[int]]:
    """Yields the SQL ports of `size` nodes. If one has panicked by the end, the program fails."""
    binary = os.environ.get("ISOCHRONE_BIN", "target/release/isochrone")
    ports = free_ports(3 * size)
    sql, peers, http = ([f"127.0.0.1:{port}" for port in ports[kind::3]] for kind in range(3))
    with tempfile.TemporaryDirectory() as work, contextlib.ExitStack() as nodes:
        logs = [Path(work, f"{n}.log") for n in range(size)]
        for n, log in enumerate(logs):
            command = [binary, "start", "--data", f"{work}/{n}", "--memory", "1GB", "--stop-with-stdin"]
            command += ["--sql", sql[n], "--cluster", peers[n], "--http", http[n]]
            command += ["--join", ",".join(peers)] if size > 1 else []
            output = nodes.enter_context(log.open("w"))
            node = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output)
            nodes.enter_context(node)
            nodes.callback(node.send_signal, STOP_SIGNAL)
        if size > 1:
            init = [binary, "init", "--cluster", peers[0]]
            until(lambda: subprocess.run(init, capture_output=True, check=False).returncode == 0, logs)
        until(lambda: all("ready sql" in log.read_text() for log in logs), logs)
        try:
            yield ports[0::3]
        finally:
            panics = [
                text[text.index("panicked") :] for log in logs if "panicked" in (text := log.read_text())
            ]
            if panics:
                sys.exit("A node " + panics[0][:2000])
