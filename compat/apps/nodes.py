"""Three nodes on loopback ports, whose default isolation level is READ COMMITTED."""

import contextlib
import os
import pathlib
import subprocess
import tempfile
from collections.abc import Iterator

from waiting import until

NUMBERS = 1, 2, 3
SQL_PORTS = [5440 + n for n in NUMBERS]  # Each run has its own network namespace.


class Nodes:
    def __init__(self, data: str, logs: pathlib.Path) -> None:
        self.binary = os.environ.get("ISOCHRONE_BIN", "target/release/isochrone")
        self.data, self.logs = data, logs
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, n: int) -> None:
        join = ",".join(f"127.0.0.1:744{other}" for other in NUMBERS)
        addresses = f"--sql 127.0.0.1:544{n} --http 127.0.0.1:844{n} --cluster 127.0.0.1:744{n} --join {join}"
        command = [self.binary, "start", "--data", f"{self.data}/{n}", "--memory", "2GB", *addresses.split()]
        with open(self.logs / f"node{n}.out", "w") as out, open(self.logs / f"node{n}.log", "a") as log:
            self.processes[n] = subprocess.Popen(command, stdout=out, stderr=log)

    def await_output(self, n: int, text: str) -> None:
        def printed() -> bool:
            if self.processes[n].poll() is not None:
                raise AssertionError(f"node {n} has exited")
            return text in (self.logs / f"node{n}.out").read_text()

        until(f"node {n}", printed)

    def kill(self, n: int) -> None:
        self.processes[n].kill()
        self.processes[n].wait()


@contextlib.contextmanager
def cluster(logs: pathlib.Path) -> Iterator[Nodes]:
    with tempfile.TemporaryDirectory() as data:
        nodes = Nodes(data, logs)
        try:
            for n in NUMBERS:
                nodes.start(n)
            for n in NUMBERS:
                nodes.await_output(n, "isochrone init")
            init = "init --cluster 127.0.0.1:7441 --default-isolation read-committed"
            subprocess.run([nodes.binary, *init.split()], stdout=subprocess.DEVNULL, check=True)
            for n in NUMBERS:
                nodes.await_output(n, "ready sql")
            yield nodes
        finally:
            for n in nodes.processes:
                nodes.kill(n)
