"""Checks the promises of the harness with $ISOCHRONE_BIN.

Needs root, iproute2, nftables, a C compiler, curl and PostgreSQL.
"""

import os
import signal
import sys
import time
from pathlib import Path

from harness import ROOT
from harness.checks import check, eventually
from harness.faults import (
    SlowDisks,
    cut_link,
    drop_large_packets,
    drop_packets,
    intermittent,
)
from harness.namespaces import HOST, ON_HOST, add_hosts, isolate
from harness.nodes import Cluster
from harness.processes import Process, attempt, directory, run

SERVERS = [sys.executable, "-Bm", "harness.cli", "servers"]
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
    options = {"cwd": ROOT, "env": os.environ | {"TMPDIR": str(work)}}
    with Process(work / "script", [sys.executable, "-Buc", keeper], signal.SIGKILL, **options) as script:
        script.await_output("begun")
    eventually("a killed script names the directory that it keeps", lambda: "logs are in" in script.output())
    next(work.glob("*/.kept")).unlink()


def check_faults(cluster: Cluster) -> None:
    def reaches(source: int, target: int, padding: int = 0) -> bool:
        curl = "curl", "--noproxy", "*", "-m", "3", f"http://{cluster.address('http', target)}/health"
        return attempt("ip", "netns", "exec", f"n{source}", *curl, "-H", "Pad:" + "x" * padding) is not None

    with cut_link(1, 2):
        check("a cut link passes nothing", not reaches(1, 2) and not reaches(2, 1))
        eventually("other links stay", lambda: reaches(3, 1) and reaches(3, 2))
    with drop_packets(1, 2):
        check("a link with one direction passes no request", not reaches(1, 2))
    with drop_large_packets(1, 2, bytes_max=1000):
        eventually("small packets pass", lambda: reaches(1, 2))
        check("large packets do not", not reaches(1, 2, padding=1200))
    eventually("they pass afterwards", lambda: reaches(1, 2, padding=1200))
    with intermittent(lambda: cut_link(1, 2), [(5, 2)]):
        eventually("a flapping link fails", lambda: not reaches(1, 2))
        eventually("and returns", lambda: reaches(1, 2))
    for fault in cluster.paused, cluster.without:
        with fault(2):
            check(f"{fault.__name__}: the node is silent", not reaches(3, 2))
        eventually("it answers afterwards", lambda: reaches(1, 2))


def check_slow_disk(disks: SlowDisks) -> None:
    with Cluster(wrapper=disks.wrapper) as cluster, disks.slow(1, cluster.nodes[1].pid, 1000):
        start = time.monotonic()
        run("psql", f"postgresql://root@{cluster.address('sql')}/isochrone", "-Xc", "CREATE TABLE t ()")
        check("a commit waits for a slow disk", time.monotonic() - start >= 1)


if __name__ == "__main__":
    isolate()
    with directory() as scratch:
        check_endings(scratch)
        check_slow_disk(SlowDisks(scratch))
    add_hosts(3)
    with Cluster(3, ["--insecure"], wrapper=ON_HOST, host=HOST) as nodes:
        check_faults(nodes)
