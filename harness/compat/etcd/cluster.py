"""Three nodes that serve etcd's API on fixed ports, and etcdctl. Data and logs go to the current directory."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness import nodes
from harness.checks import WAIT_SECONDS_MAX, CommandFailure, until

NODES = (1, 2, 3)
COMPACTED = "required revision has been compacted"


def address(node: int) -> str:
    return f"127.0.0.1:{nodes.fixed_port('etcd', node)}"


def url(node: int) -> str:
    return f"http://{address(node)}"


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


class Cluster(nodes.Cluster):
    def serves(self, node: int) -> object:
        """Whether it answers a linearizable read."""
        return ask("get", "health", node=node)

    def leader(self) -> int:
        """The leader of the keys, once all running nodes name the same one of them."""

        def agreed() -> int | None:
            self.require_running()
            statuses = {node: ask("endpoint", "status", node=node)[0]["Status"] for node in self.nodes}
            named = {status.get("leader") for status in statuses.values()}
            return next((n for n, each in statuses.items() if named == {each["header"]["member_id"]}), None)

        return until("the nodes agree on a leader", agreed)

    def victims(self, everyone: bool = False) -> Iterator[tuple[int, str]]:
        """The current leader, then a follower, and on request the third node, each with its description."""
        first = self.leader()
        yield first, "the leader"
        second = min(set(NODES) - {first, self.leader()})
        yield second, "a follower"
        if everyone:
            yield min(set(NODES) - {first, second}), "the third node"


class Members(Cluster, nodes.Etcd):
    pass


def three(binary: Path | None) -> Cluster:
    """Nodes of Isochrone or, without a binary, members of etcd."""
    if not binary:
        return Members(3, port=nodes.fixed_port, work=Path())
    return Cluster(3, ["--memory=1GB"], services=["etcd"], binary=binary, port=nodes.fixed_port, work=Path())
