"""Clusters of Isochrone, and of etcd for comparison. Nodes are numbered from 1."""

import contextlib
import dataclasses
import functools
import os
import re
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from harness.checks import WAIT_SECONDS_MAX, require, until
from harness.postgres import VERSION
from harness.processes import Process, directory, free_port, run, show

BINARY = Path(os.environ.get("ISOCHRONE_BIN", "target/release/isochrone")).resolve()
STOP_SIGNAL = signal.Signals["SIG" + os.environ.get("STOP_SIGNAL", "KILL")]
# The flags of whichever command creates a cluster.
FOUNDING_FLAGS = [f"--postgres={VERSION}"] if VERSION else []

# The port of a service at a node.
Ports = Callable[[str, int], int]


def free_ports() -> Ports:
    return functools.cache(lambda _service, _node: free_port())


def fixed_port(service: str, node: int) -> int:
    """For a cluster that has a network namespace to itself."""
    return {"etcd": 2440, "sql": 5440, "cluster": 7440, "http": 8440, "kafka": 9440}[service] + node


def default_port(service: str, _node: int) -> int:
    """For a node that has a network namespace to itself."""
    return {"sql": 5433, "cluster": 7433, "http": 8433}[service]


@dataclasses.dataclass
class Cluster:
    """`size` nodes serve within the `with` block, which fails if one has panicked or exited by itself."""

    size: int = 1  # With 0, the script starts node 1 and those that join it.
    flags: Sequence[str] = ()  # Of `isochrone start`. "{n}" stands for the node's number.
    init_flags: Sequence[str] = ()
    services: Sequence[str] = ()  # Any of "etcd" and "kafka".
    binary: Path = BINARY
    wrapper: Sequence[str] = ()  # A command that executes the binary, such as valgrind. It may have "{n}".
    start_seconds_max: float = WAIT_SECONDS_MAX
    environment: Mapping[str, str] | None = None
    host: str = "127.0.0.1"  # It may have "{n}".
    port: Ports = dataclasses.field(default_factory=free_ports)
    work: Path | None = None  # Where the data directories node1.. go. By default it is temporary.
    logs: Path | None = None  # Where node1.log.. go. By default they are beside the data.
    nodes: dict[int, Process] = dataclasses.field(default_factory=dict, init=False)  # Those that run.

    READY = "ready sql="

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            self.work = (self.work or stack.enter_context(directory())).resolve()
            self.logs = (self.logs or self.work).resolve()
            stack.enter_context(self.supervised())
            self.form()
            self.cleanup = stack.pop_all()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.cleanup.__exit__(kind, error, trace)

    @contextlib.contextmanager
    def supervised(self) -> Iterator[None]:
        try:
            yield
            self.require_running()
        except (Exception, SystemExit) as error:
            if not isinstance(error, SystemExit) or error.code:
                show(self.log_files())
            else:
                self.require_running()
            raise
        finally:
            while self.nodes:
                self.nodes.popitem()[1].close()
            for log in self.log_files():
                panics = re.findall(r"(?s)panic(?:ked|:).*", log.read_text(errors="replace"))
                require(f"{log.stem} has panicked", not panics, "".join(panics))

    def log_files(self) -> list[Path]:
        return sorted(self.logs.glob("node*.log")) if self.logs else []

    def address(self, service: str, node: int = 1) -> str:
        return f"{self.host.format(n=node)}:{self.port(service, node)}"

    def ports(self, service: str = "sql") -> list[int]:
        return [self.port(service, node) for node in sorted(self.nodes)]

    def pids(self) -> list[int]:
        return [self.nodes[node].pid for node in sorted(self.nodes)]

    def founders(self) -> range:
        return range(1, self.size + 1)

    def command(self, node: int) -> list[str]:
        command = [*self.wrapper, str(self.binary), "start", f"--data={self.work}/node{node}", *self.flags]
        command += [
            f"--{each}={self.address(each, node)}" for each in ("sql", "http", "cluster", *self.services)
        ]
        if self.size > 1 or node > 1:
            command += ["--join", ",".join(self.address("cluster", each) for each in self.founders() or [1])]
        else:
            command += FOUNDING_FLAGS
        return [word.replace("{n}", str(node)) for word in command]

    def form(self) -> None:
        self.launch(*self.founders())
        if self.size > 1:
            for process in self.nodes.values():
                process.await_output("isochrone init")
            self.operate("init", *FOUNDING_FLAGS, *self.init_flags)
        self.await_service()

    def operate(self, *words: str, node: int = 1, seconds: float = 120) -> str:
        """Runs a command such as `isochrone node drain`."""
        return run(self.binary, *words, "--cluster", self.address("cluster", node), timeout=seconds)

    def launch(self, *nodes: int) -> None:
        """Starts nodes without waiting for them. A new one joins the cluster."""
        for node in nodes:
            require(f"node {node} runs already", node not in self.nodes)
            name = f"{self.logs}/node{node}"
            self.nodes[node] = Process(name, self.command(node), STOP_SIGNAL, env=self.environment)

    def start(self, *nodes: int) -> None:
        self.launch(*nodes)
        self.await_service()

    def serves(self, node: int) -> object:
        """A subclass may also send a request."""
        return (process := self.nodes.get(node)) and self.READY in process.output()

    def await_service(self) -> None:
        def serve() -> bool:
            self.require_running()
            return all(map(self.serves, list(self.nodes)))

        until(f"nodes {sorted(self.nodes)} serve", serve, pause=0.05, seconds=self.start_seconds_max)

    def require_running(self) -> None:
        for node, process in list(self.nodes.items()):
            # Another thread may have killed it meanwhile.
            if process.poll() is not None and self.nodes.get(node) is process:
                process.require_running()

    def kill(self, *nodes: int, then: Callable[[int], None] = lambda _: None) -> None:
        """Sends SIGKILL to all of them at once. `then` strikes each before its end is awaited."""
        self.require_running()
        with contextlib.ExitStack() as victims:
            for node in nodes:
                victims.enter_context(self.nodes.pop(node)).kill()
            for node in nodes:
                then(node)

    def terminate(self, node: int) -> None:
        process = self.nodes.pop(node)
        process.stop = signal.SIGTERM
        process.close()
        require(f"node {node} has not stopped in order", process.returncode == 0)

    @contextlib.contextmanager
    def without(self, node: int) -> Iterator[None]:
        """Kills the node, and starts it after the block."""
        self.kill(node)
        yield
        self.start(node)

    @contextlib.contextmanager
    def paused(self, node: int) -> Iterator[None]:
        self.nodes[node].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.nodes[node].send_signal(signal.SIGCONT)


class Etcd(Cluster):
    """Members of etcd in the nodes' place."""

    READY = "ready to serve client requests"

    def command(self, node: int) -> list[str]:
        client, peer = (f"http://{self.address(service, node)}" for service in ("etcd", "cluster"))
        members = ",".join(f"node{each}=http://{self.address('cluster', each)}" for each in self.founders())
        options = f"""--name=node{node} --pre-vote --initial-cluster={members}
            --listen-client-urls={client} --advertise-client-urls={client}
            --listen-peer-urls={peer} --initial-advertise-peer-urls={peer}"""
        return ["etcd", f"--data-dir={self.work}/node{node}", *options.split(), *self.flags]

    def form(self) -> None:
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}
        self.start(*self.founders())
