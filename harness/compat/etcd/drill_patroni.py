"""Patroni keeps its primary while nodes of the store die, and fails over when the primary dies."""

import base64
import contextlib
import functools
import itertools
import json
import os
import shutil
import signal
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.checks import (
    CommandFailure,
    check,
    check_sequence,
    eventually,
    require,
    until,
)
from harness.compat.etcd.cluster import NODES, Cluster, address, ask, read
from harness.postgres import POSTGRES

VERSION = "4.1.6"
# The TTL and the retry timeout are Patroni's defaults.
TTL_SECONDS, RETRY_SECONDS, LOOP_SECONDS = 30, 10, 2
LEADER_KEY = "/service/drill/leader"
PRIMARY, REPLICA = 1, 2


def configuration(server: int, home: Path) -> dict[str, Any]:
    rest, postgres = f"127.0.0.1:{8007 + server}", f"127.0.0.1:{6430 + server}"
    return {
        "scope": "drill",
        "name": f"pg{server}",
        "etcd3": {"hosts": list(map(address, NODES))},
        "restapi": {"listen": rest, "connect_address": rest},
        "watchdog": {"mode": "off"},
        "bootstrap": {
            "dcs": {"ttl": TTL_SECONDS, "retry_timeout": RETRY_SECONDS, "loop_wait": LOOP_SECONDS},
            "initdb": ["no-sync", {"auth": "trust"}],
        },
        "postgresql": {
            "listen": postgres,
            "connect_address": postgres,
            "bin_dir": str(POSTGRES),
            "data_dir": str(home / "data"),
            "pgpass": str(home / "pgpass"),
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "standby"}},
            "basebackup": {"checkpoint": "fast"},
            "parameters": {"unix_socket_directories": str(home), "fsync": "off"},
        },
    }


def kill_server(server: int, patroni: subprocess.Popen[bytes]) -> None:
    """Sends SIGKILL to Patroni and to its postmaster, whose children then exit."""
    if patroni.poll() is None:
        patroni.kill()
        patroni.wait()
    pid_file = Path(f"pg{server}/data/postmaster.pid")
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        os.kill(int(pid_file.read_text().split()[0]), signal.SIGKILL)
    pid_file.unlink(missing_ok=True)


@contextlib.contextmanager
def patroni_server(server: int) -> Iterator[subprocess.Popen[bytes]]:
    home = Path(f"pg{server}").resolve()
    home.mkdir()
    (home / "patroni.yml").write_text(json.dumps(configuration(server, home)))
    for path in home, home / "patroni.yml":
        shutil.chown(path, "postgres", "postgres")
    command = [str(Path.cwd() / "venv/bin/python"), "-m", "patroni", "patroni.yml"]
    with Path(f"patroni{server}.log").open("a") as log:
        child = subprocess.Popen(
            command, cwd=home, stdout=log, stderr=log, user="postgres", group="postgres", extra_groups=[]
        )
        try:
            yield child
        finally:
            kill_server(server, child)


def sql(server: int, statement: str) -> str:
    login = f"host=127.0.0.1 port={6430 + server} user=postgres connect_timeout=10"
    command = [str(POSTGRES / "psql"), "-XAtq", login, "-c", statement]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    if done.returncode:
        raise CommandFailure(f"{statement} on pg{server}: {done.stderr.strip()}")
    return done.stdout.strip()


def rest(server: int, path: str, patch: object = None) -> Any:
    body, method = (json.dumps(patch).encode(), "PATCH") if patch else (None, "GET")
    request = urllib.request.Request(f"http://127.0.0.1:{8007 + server}{path}", body, method=method)
    try:
        with urllib.request.urlopen(request, timeout=30) as response:
            return json.load(response)
    except OSError as error:
        raise CommandFailure(f"{method} {path} on pg{server}: {error}") from None


def roles(server: int) -> dict[str, tuple[str, str]]:
    return {each["name"]: (each["role"], each["state"]) for each in rest(server, "/cluster")["members"]}


def leadership() -> list[tuple[str, int, int]]:
    """The holder of the leader key, if any, with the key's lease and the revision of its creation."""
    stored = read(LEADER_KEY).get("kvs", [])
    return [(base64.b64decode(kv["value"]).decode(), kv["lease"], kv["create_revision"]) for kv in stored]


def has_setting(work_mem: str) -> bool:
    return all(sql(server, "SHOW work_mem") == work_mem for server in (PRIMARY, REPLICA))


def store_failures(cluster: Cluster) -> None:
    """Patroni talks to one node at a time, so all three are killed in turn."""
    held, numbers = leadership(), itertools.count()
    started = sql(PRIMARY, "SELECT pg_postmaster_start_time()")

    def is_steady_until(end: float) -> bool:
        require("the leader key is unchanged", (now := leadership()) == held, f"{now} instead of {held}")
        try:
            sql(PRIMARY, f"INSERT INTO writes VALUES ({next(numbers)})")
            require("the replica is not promoted", sql(REPLICA, "SELECT pg_is_in_recovery()") == "t")
        except CommandFailure as error:
            require("both servers stay up", False, error)
        return time.monotonic() > end

    for node, role in cluster.victims(everyone=True):
        with cluster.without(node):
            cluster.await_service()
            # Only renewals can keep the leader key for longer than its TTL.
            end = time.monotonic() + TTL_SECONDS + LOOP_SECONDS
            what = f"the primary keeps its key and takes writes for a whole TTL without {role}"
            eventually(what, functools.partial(is_steady_until, end), pause=1)
            work_mem = f"{10 + node}MB"
            patch = {"postgresql": {"parameters": {"work_mem": work_mem}}}
            until("the setting is stored", functools.partial(rest, PRIMARY, "/config", patch))
            eventually("a setting reaches both servers", functools.partial(has_setting, work_mem), pause=1)
    history = sql(PRIMARY, "SELECT pg_postmaster_start_time()"), rest(PRIMARY, "/patroni")["timeline"]
    check("the primary was never restarted or demoted", history == (started, 1), history)


def failover(cluster: Cluster, primary: subprocess.Popen[bytes]) -> None:
    rows = "SELECT count(*), sum(n) FROM writes"
    before = sql(PRIMARY, rows)
    eventually("the replica has all the writes", lambda: sql(REPLICA, rows) == before)
    began = time.monotonic()
    kill_server(PRIMARY, primary)
    # The store's next leader has to expire a lease that was never renewed with it.
    with cluster.without(cluster.leader()):
        until("the replica is promoted", lambda: sql(REPLICA, "SELECT pg_is_in_recovery()") == "f", pause=1)
        seconds = time.monotonic() - began
        waited = seconds >= TTL_SECONDS - LOOP_SECONDS - RETRY_SECONDS
        check(f"the replica is promoted when the dead primary's key expires ({seconds:.0f} s)", waited)
        check_sequence("it holds the leader key", [each[0] for each in leadership()], ["pg2"])
        check("it has kept the writes", sql(REPLICA, rows) == before)
        check("it takes new ones", sql(REPLICA, "INSERT INTO writes VALUES (-1) RETURNING n") == "-1")
    eventually("Patroni lists only the new primary", lambda: roles(REPLICA) == {"pg2": ("leader", "running")})
    eventually("the failover is in the history", lambda: ask("get", "/service/drill/history").get("kvs"))


def run(cluster: Cluster, venv: Path) -> None:
    # The user postgres may be unable to enter the directories above the cache.
    Path("venv").mkdir()
    subprocess.run(["mount", "--bind", "-o", "ro", venv, "venv"], check=True)
    with contextlib.ExitStack() as servers:
        primary = servers.enter_context(patroni_server(PRIMARY))
        eventually("Patroni bootstraps a primary", lambda: rest(PRIMARY, "/primary"))
        servers.enter_context(patroni_server(REPLICA))
        formed = {"pg1": ("leader", "running"), "pg2": ("replica", "streaming")}
        eventually("a replica streams from it", lambda: roles(PRIMARY) == roles(REPLICA) == formed, pause=1)
        check_sequence("the primary holds the leader key", [each[0] for each in leadership()], ["pg1"])
        sql(PRIMARY, "CREATE TABLE writes (n int PRIMARY KEY)")
        store_failures(cluster)
        failover(cluster, primary)
