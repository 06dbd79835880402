"""The harness for shell scripts. A COMMAND finds an empty directory in $HARNESS_WORK."""

import argparse
import contextlib
import os
import re
import sys
from pathlib import Path

from harness.checks import Failure
from harness.namespaces import HOST, ON_HOST, add_hosts, isolate
from harness.nodes import BINARY, Cluster, default_port
from harness.postgres import FOR_BENCHMARKS, POSTGRES, primary
from harness.processes import Child, directory, show


def call(command: list[str], **variables: object) -> None:
    """Exits if the command fails, and kills what it has left running. Lists become words."""
    for name, value in variables.items():
        os.environ[name] = " ".join(map(str, value)) if isinstance(value, list) else str(value)
    with directory() as work:
        os.environ["HARNESS_WORK"] = str(work)
        with Child(command, process_group=0) as child:
            if status := child.wait():
                show(work.glob("log?"))
                sys.exit(status)


def servers(options: argparse.Namespace) -> None:
    """Runs COMMAND beside servers that sync their commits. Node N is in the zone nN. For each NAME of iso,
    before and pg, it sets NAME_ports, NAME_pids and NAME_data, and for nodes NAME_http."""
    flags = ["--locality=zone=n{n}", *([f"--memory={options.memory}"] if options.memory else [])]
    found: dict[str, object] = {"POSTGRES_BINDIR": POSTGRES}
    with contextlib.ExitStack() as stack:
        if options.postgres is not None:
            settings = re.sub(r"(?m)^\s*([\w.]+)\s*=\s*", r" -c \1=", options.postgres)
            server = stack.enter_context(primary(f"{FOR_BENCHMARKS} {settings}", options.nodes - 1))
            found |= {"pg_ports": server.port, "pg_pids": server.pids, "pg_data": server.data}
        for name, binary in ("before", options.before), ("iso", options.binary):
            if binary:
                nodes = stack.enter_context(Cluster(options.nodes, flags, binary=binary.resolve()))
                found |= {f"{name}_ports": nodes.ports(), f"{name}_http": nodes.ports("http")}
                found |= {f"{name}_pids": nodes.pids(), f"{name}_data": f"{nodes.work}/node1"}
        call(options.words, **found)


def hosts(options: argparse.Namespace) -> None:
    """Runs COMMAND in isolation, beside so many hosts. If it fails, its files log1.. are shown."""
    isolate()
    add_hosts(options.number)
    call(options.words)


def node(options: argparse.Namespace) -> None:
    """Becomes the node of one of those hosts, with these flags. The first three form the cluster."""
    cluster = Cluster(3, options.words, wrapper=ON_HOST, host=HOST, port=default_port, work=Path())
    command = cluster.command(options.number)
    os.execvp(command[0], command)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(required=True)
    for action in servers, hosts, node:
        each = commands.add_parser(action.__name__, help=action.__doc__, description=action.__doc__)
        each.set_defaults(action=action)
        if action is servers:
            each.add_argument("--nodes", type=int, choices=range(1, 10), default=1)
            each.add_argument("--memory", help="of each node")
            each.add_argument("--binary", type=Path, default=BINARY)
            each.add_argument("--before", type=Path, help="also start this build")
            each.add_argument("--postgres", metavar="LINES", help="also start it, with these NAME = VALUE")
        else:
            each.add_argument("number", type=int, choices=range(9))
        if action is node:
            each.add_argument("words", nargs=argparse.REMAINDER, metavar="FLAG")
        else:
            each.add_argument("words", nargs="+", metavar="COMMAND")
    options = parser.parse_args()
    try:
        options.action(options)
    except (Failure, OSError) as error:
        sys.exit(f"FAIL  {error}")


if __name__ == "__main__":
    main()
