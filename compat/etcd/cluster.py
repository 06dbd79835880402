"""Three nodes that serve etcd's API, and the checks that the drills share.

The ports are fixed, so this must run in a network namespace of its own. Data and logs go to the current
directory.
"""

import contextlib
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

sys.path.append(str(Path(__file__).resolve().parent.parent))

from deployment import attempt, process

T = TypeVar("T")
NODES = (1, 2, 3)
WAIT_SECONDS_MAX = 120
COMPACTED = "required revision has been compacted"
passed: list[str] = []


class Failure(Exception):
    """A result is wrong, or has not come in time."""


class CommandFailure(Failure):
    """A request has failed. If it was a write, it may have taken effect nevertheless."""


def require(what: str, holds: object, seen: object = "") -> None:
    """Fails unless the condition holds. Unlike `check`, it reports no success."""
    if not holds:
        raise Failure(f"{what}: {str(seen)[:1000]}" if seen != "" else what)


def check(what: str, holds: object, seen: object = "") -> None:
    require(what, holds, seen)
    passed.append(what)
    print(f"ok    {what}", flush=True)


def check_sequence(what: str, seen: list[T], expected: list[T]) -> None:
    """Compares two lists, and shows where they first differ."""
    pairs = enumerate(zip(seen, expected))
    at = next((n for n, (left, right) in pairs if left != right), min(len(seen), len(expected)))
    difference = f"from index {at}, {seen[at : at + 3]} instead of {expected[at : at + 3]}"
    check(what, seen == expected, f"{len(seen)} items of {len(expected)}; {difference}")


def until(what: str, probe: Callable[[], T | None], pause: float = 0.25) -> T:
    """Polls until the probe returns a true value, and returns that. A failed request is tried again."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while True:
        last = ""
        try:
            if value := probe():
                return value
        except CommandFailure as error:
            last = f"; {error}"
        if time.monotonic() > deadline:
            raise Failure(f"{what}: not within {WAIT_SECONDS_MAX} s{last}")
        time.sleep(pause)


def eventually(what: str, probe: Callable[[], object], pause: float = 0.25) -> None:
    check(what, until(what, probe, pause))


@contextlib.contextmanager
def repeating(*actions: Callable[[], object], pause: float = 0.1) -> Iterator[None]:
    """Repeats each action in a thread of its own while the block runs, and then raises what they raised."""
    stop = threading.Event()

    def repeat(action: Callable[[], object]) -> None:
        while not stop.is_set():
            with contextlib.suppress(CommandFailure):
                action()
            stop.wait(pause)

    with ThreadPoolExecutor(len(actions)) as pool:
        threads = [pool.submit(repeat, action) for action in actions]
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.result()


def enter_namespace(inside: bool) -> None:
    """Restarts the script with --inside in a network and a mount namespace of its own. Only that run returns."""
    if not inside:
        flags = "-rnm" if os.getuid() else "-nm"
        os.execvp("unshare", ["unshare", flags, sys.executable, "-B", *sys.argv, "--inside"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def address(node: int) -> str:
    return f"127.0.0.1:{2440 + node}"


def url(node: int) -> str:
    return f"http://{address(node)}"


def peer(node: int) -> str:
    return f"127.0.0.1:{7440 + node}"


def etcdctl_command(*arguments: str, node: int | None = None) -> list[str]:
    """Without a node, the client is given all three, dead or alive."""
    return ["etcdctl", f"--endpoints={','.join(map(url, [node] if node else NODES))}", *arguments]


def etcdctl(*arguments: str, node: int | None = None, stdin: str = "") -> str:
    command = etcdctl_command(*arguments, node=node)
    try:
        done = subprocess.run(
            command, input=stdin, capture_output=True, text=True, check=False, timeout=WAIT_SECONDS_MAX / 2
        )
    except subprocess.TimeoutExpired as error:
        raise CommandFailure(str(error)) from None
    if done.returncode:
        raise CommandFailure(f"etcdctl {' '.join(arguments)}: {done.stderr.strip()[-600:]}")
    return done.stdout


def ask(*arguments: str, node: int | None = None, stdin: str = "") -> Any:
    """The answer of etcdctl as JSON, in which keys and values are in base64."""
    return json.loads(etcdctl("--write-out=json", *arguments, node=node, stdin=stdin))


def read(*arguments: str, node: int | None = None) -> Any:
    """The answer to `etcdctl get`, which is tried again while the node cannot serve it."""
    return until(f"get {' '.join(arguments)}", lambda: ask("get", *arguments, node=node))


def refusal(*arguments: str, node: int | None = None) -> str:
    """The error of a command, or nothing if it succeeds."""
    try:
        etcdctl(*arguments, node=node)
    except CommandFailure as error:
        return str(error)
    return ""


class Cluster(contextlib.ExitStack):
    """Three Isochrone nodes or, without a binary, three members of etcd."""

    def __init__(self, binary: Path | None) -> None:
        super().__init__()
        self.binary = binary
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}

    def command(self, node: int) -> list[str]:
        if self.binary:
            options = f"""start --data node{node} --memory 1GB --etcd {address(node)}
                --sql 127.0.0.1:{5440 + node} --http 127.0.0.1:{8440 + node}
                --cluster {peer(node)} --join {",".join(map(peer, NODES))}"""
            return [str(self.binary), *options.split()]
        return f"""etcd --name node{node} --data-dir node{node} --pre-vote
            --listen-client-urls {url(node)} --advertise-client-urls {url(node)}
            --listen-peer-urls http://{peer(node)} --initial-advertise-peer-urls http://{peer(node)}
            --initial-cluster {",".join(f"node{each}=http://{peer(each)}" for each in NODES)}""".split()

    def launch(self, node: int) -> None:
        self.nodes[node] = self.enter_context(process(f"node{node}", self.command(node)))

    def form(self) -> None:
        for node in NODES:
            self.launch(node)
        if binary := self.binary:

            def initialized() -> bool:
                self.require_running()
                return attempt("timeout", "30", binary, "init", "--cluster", peer(1)) is not None

            until("the cluster is initialized", initialized)
        self.await_service()

    def require_running(self) -> None:
        for node, child in self.nodes.items():
            if child.poll() is not None:
                end = Path(f"node{node}.log").read_text(errors="replace")[-600:]
                raise Failure(f"node {node} has exited with status {child.returncode}: {end}")

    def await_service(self) -> None:
        """Waits until each running node answers a linearizable read."""

        def serve() -> bool:
            self.require_running()
            return all(ask("get", "health", node=node) for node in self.nodes)

        until(f"nodes {sorted(self.nodes)} serve", serve)

    def leader(self) -> int:
        """The leader of the keys, once all running nodes name the same one of them."""

        def agreed() -> int | None:
            self.require_running()
            statuses = {node: ask("endpoint", "status", node=node)[0]["Status"] for node in self.nodes}
            named = {status.get("leader") for status in statuses.values()}
            return next((n for n, each in statuses.items() if named == {each["header"]["member_id"]}), None)

        return until("the nodes agree on a leader", agreed)

    def kill(self, node: int) -> None:
        self.require_running()
        child = self.nodes.pop(node)
        child.kill()
        child.wait()

    def restart(self, node: int) -> None:
        self.launch(node)
        self.await_service()

    def victims(self, everyone: bool = False) -> Iterator[tuple[int, str]]:
        """The current leader, then a follower, and on request the third node, each with its description."""
        first = self.leader()
        yield first, "the leader"
        second = min(set(NODES) - {first, self.leader()})
        yield second, "a follower"
        if everyone:
            yield min(set(NODES) - {first, second}), "the third node"

    @contextlib.contextmanager
    def without(self, node: int) -> Iterator[None]:
        """Kills the node with SIGKILL, and restarts it after the block."""
        self.kill(node)
        yield
        self.restart(node)

    def check_no_crash(self) -> None:
        self.require_running()
        logs = [Path(f"node{node}.log").read_text(errors="replace") for node in NODES]
        panics = [log[log.index("panicked") :] for log in logs if "panicked" in log]
        check("no node has panicked or exited by itself", not panics, "".join(panics))
