#!/usr/bin/env python3
"""Checks the promises of the harness with $ISOCHRONE_BIN. Needs root, iproute2, curl and PostgreSQL."""

import os
import signal
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.checks import check, eventually
from harness.faults import cut_link
from harness.namespaces import HOST, ON_HOST, add_hosts, isolate
from harness.nodes import Cluster
from harness.processes import Process, attempt, directory

SERVERS = [sys.executable, "-B", str(Path(__file__).with_name("cli.py")), "servers"]
FAILURES = {
    "a failure shows the node's log": ("exit 3", Cluster.READY),
    "a panic fails the run": ("echo panicked >>$iso_data.log", "node1 has panicked"),
}


def check_endings(work: Path) -> None:
    def is_clean() -> bool:
        return os.listdir(work.parent) == [work.name] and not attempt(
            "pgrep", "-f", "postgres|--data|sleep 6"
        )

    for stop in signal.SIGTERM, signal.SIGKILL:
        command = [*SERVERS, "--postgres=", "--", "sh", "-c", "echo begun; sleep 600"]
        with Process(work / "script", command, stop) as script:
            script.await_output("begun")
        eventually(f"nothing is left after {stop.name}", is_clean)
    for what, (action, shown) in FAILURES.items():
        with Process(work / "script", [*SERVERS, "--", "sh", "-c", action]) as script:
            check(what, script.wait(120) and shown in script.output() and is_clean(), script.output())
    keeper = "from harness.processes import *\nwith directory(keep=True): print('begun'); signal.pause()"
    options = {"cwd": Path(__file__).parents[1], "env": os.environ | {"TMPDIR": str(work)}}
    with Process(work / "script", [sys.executable, "-Buc", keeper], signal.SIGKILL, **options) as script:
        script.await_output("begun")
    eventually("a killed script names the directory that it keeps", lambda: "logs are in" in script.output())
    next(work.glob("*/.kept")).unlink()


def check_faults(cluster: Cluster) -> None:
    def reaches(source: int, target: int) -> bool:
        curl = "curl", "--noproxy", "*", "-m", "3", f"http://{cluster.address('http', target)}/health"
        return attempt("ip", "netns", "exec", f"n{source}", *curl) is not None

    with cut_link(1, 2):
        check("a cut link passes nothing", not reaches(1, 2) and not reaches(2, 1))
        eventually("other links stay", lambda: reaches(3, 1) and reaches(3, 2))
    for fault in cluster.paused, cluster.without:
        with fault(2):
            check(f"{fault.__name__}: the node is silent", not reaches(3, 2))
        eventually("it answers afterwards", lambda: reaches(1, 2))


if __name__ == "__main__":
    isolate()
    with directory() as scratch:
        check_endings(scratch)
    add_hosts(3)
    with Cluster(3, ["--insecure"], wrapper=ON_HOST, host=HOST) as nodes:
        check_faults(nodes)
