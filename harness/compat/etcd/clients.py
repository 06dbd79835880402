"""Runs real clients of etcd against three nodes, while the leader and a follower are killed and restarted.

    cargo build --release && sudo python3 -m harness.compat.etcd.clients [etcdctl] [patroni] [kubernetes]

With --real-etcd, three members of etcd take the nodes' place, which checks the drills themselves.
Needs root, iproute2 and etcdctl. The Patroni drill needs PostgreSQL 15 and python3-venv, and the Kubernetes
drill needs openssl and micromamba. Patroni and kube-apiserver are installed in ~/.cache/isochrone-ci.
Everything then runs in a network namespace that has only loopback.
"""

import argparse
import contextlib
import os
import shutil
import subprocess
import sys
import time
import traceback
from pathlib import Path

from harness.checks import Failure, passed
from harness.compat.etcd import drill_etcdctl, drill_kubernetes, drill_patroni
from harness.compat.etcd.cluster import three
from harness.namespaces import IS_ISOLATED, isolated
from harness.nodes import BINARY
from harness.processes import directory

DRILLS = ("etcdctl", "patroni", "kubernetes")
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").resolve() / "isochrone-ci"
PATRONI = CACHE / f"patroni-{drill_patroni.VERSION}"
KUBERNETES = CACHE / f"kubernetes-server-{drill_kubernetes.VERSION}"
# Patroni runs as the user postgres, who may be unable to read an interpreter in root's home directory.
SYSTEM_PYTHON = "/usr/bin/python3"


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    server = parser.add_mutually_exclusive_group()
    server.add_argument("--binary", type=Path, default=BINARY, help="Isochrone's binary")
    server.add_argument("--real-etcd", action="store_true", help="run against etcd instead")
    parser.add_argument("--objects", type=int, default=5000, help="ConfigMaps to create (default: 5000)")
    parser.add_argument("drills", nargs="*", help=f"any of {', '.join(DRILLS)} (default: all)")
    options = parser.parse_intermixed_args()
    if unknown := set(options.drills) - set(DRILLS):
        parser.error(f"no such drill: {', '.join(sorted(unknown))}")
    if options.objects < 100:
        parser.error("--objects must be at least 100")
    options.drills = [name for name in DRILLS if name in options.drills or not options.drills]
    return options


def need(tool: str | Path, source: str) -> None:
    if not shutil.which(tool):
        sys.exit(f"{tool} is missing. It comes from {source}.")


def install(directory: Path, *commands: list[str | Path]) -> None:
    """Runs the commands that fill the directory, unless they have all succeeded before."""
    marker = directory / "installed"
    if marker.exists():
        return
    print(f"Installing {directory}", flush=True)
    shutil.rmtree(directory, ignore_errors=True)
    for command in commands:
        need(command[0], "the package of that name")
        if subprocess.call(command):
            sys.exit(f"{directory.name} could not be installed. This failed: {' '.join(map(str, command))}")
    marker.touch()


def prepare(options: argparse.Namespace) -> None:
    """Finds or installs the tools, while the network can still be reached."""
    if os.getuid():
        sys.exit("The drills need root, for their namespaces.")
    need("unshare", "Debian's util-linux")
    need("ip", "Debian's iproute2")
    need("etcdctl", "Debian's etcd-client")
    if options.real_etcd:
        need("etcd", "Debian's etcd-server")
    else:
        need(options.binary.resolve(), "`cargo build --release`")
    if "patroni" in options.drills:
        need(drill_patroni.POSTGRES / "initdb", "Debian's postgresql-15")
        need(SYSTEM_PYTHON, "Debian's python3-venv")
        package = f"patroni[etcd3,psycopg2-binary]=={drill_patroni.VERSION}"
        pip = PATRONI / "bin/pip"
        install(PATRONI, [SYSTEM_PYTHON, "-m", "venv", PATRONI], [pip, "install", "-q", package])
    if "kubernetes" in options.drills:
        need("openssl", "Debian's openssl")
        package = f"kubernetes-server={drill_kubernetes.VERSION}"
        install(KUBERNETES, ["micromamba", "create", "-qy", "-p", KUBERNETES, "-c", "conda-forge", package])


def run_drill(name: str, options: argparse.Namespace) -> None:
    binary = None if options.real_etcd else options.binary.resolve()
    with directory(keep=True) as work, contextlib.chdir(work), three(binary) as cluster:
        if name == "etcdctl":
            drill_etcdctl.run(cluster)
        elif name == "patroni":
            drill_patroni.run(cluster, PATRONI)
        else:
            drill_kubernetes.run(cluster, KUBERNETES / "bin/kube-apiserver", options.objects)


def run_drills(options: argparse.Namespace) -> int:
    """Each drill has a new cluster, and stops at its first failure."""
    failed = 0
    for name in options.drills:
        print(f"== {name}", flush=True)
        began = time.monotonic()
        try:
            run_drill(name, options)
        except Exception as error:  # noqa: BLE001
            failed += 1
            print(f"FAIL  {error if isinstance(error, Failure) else traceback.format_exc()}")
        print(f"{name} took {time.monotonic() - began:.0f} s", flush=True)
    print(f"{len(passed)} passed, {failed} failed")
    return 1 if failed else 0


def main() -> int:
    options = parse_options()
    if IS_ISOLATED:
        return run_drills(options)
    prepare(options)
    # The caller's proxies and client settings must not reach the clients.
    environment = {"PATH": os.environ["PATH"], "LANG": "C.UTF-8", "ETCDCTL_API": "3"}
    environment |= {"XDG_CACHE_HOME": str(CACHE.parent), "ISOCHRONE_BIN": str(BINARY)}
    return isolated(*sys.orig_argv[1:], environment=environment)


if __name__ == "__main__":
    sys.exit(main())
