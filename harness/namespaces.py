"""Linux namespaces that no packet leaves and no process outlives."""

import os
import sys
from collections.abc import Mapping
from pathlib import Path

from harness.checks import require
from harness.processes import Child, directory, run

IS_ISOLATED = "HARNESS_ISOLATED" in os.environ
HOST, HUB = "192.0.2.{n}", "192.0.2.9"
ON_HOST = "ip", "netns", "exec", "n{n}"


def isolated(*arguments: str | Path, environment: Mapping[str, str] = os.environ) -> int:
    """Runs Python with only loopback, and with its own mounts, processes and $TMPDIR. Returns its status."""
    command = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    # The user stays the same, because PostgreSQL refuses root.
    command += ["--map-current-user", "--keep-caps"] if os.getuid() else []
    # The shell stays as the first process, which reaps the orphans.
    command += ["sh", "-c", 'ip link set lo up && "$@"; exit $?', "sh", sys.executable, "-B"]
    with directory() as temporary:
        temporary.chmod(0o1777)
        variables = {**environment, "HARNESS_ISOLATED": "1", "TMPDIR": str(temporary)}
        with Child([*command, *arguments], env=variables) as child:
            return child.wait()


def isolate() -> None:
    """Runs the script again as `isolated` does. Only that run returns."""
    if not IS_ISOLATED:
        sys.exit(isolated(*sys.orig_argv[1:]))


def add_hosts(count: int) -> None:
    """Connects the hosts 1.. to the bridge `hub`, on which the script has the address HUB. Needs root."""
    require("hosts need an isolated script", IS_ISOLATED)
    Path("/run/netns").mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "none", "/run/netns")
    steps = ["link add hub type bridge", "link set hub up", f"addr add {HUB}/24 dev hub"]
    for n in range(1, count + 1):
        steps += [f"netns add n{n}", f"link add v{n} type veth peer name eth netns n{n}"]
        steps += [f"link set v{n} master hub up", f"-n n{n} addr add {HOST.format(n=n)}/24 dev eth"]
        steps += [f"-n n{n} link set eth up", f"-n n{n} link set lo up"]
    for step in steps:
        run("ip", *step.split())
