"""The commands of etcdctl, and what they promise when a node dies."""

import base64
import contextlib
import functools
import itertools
import json
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

from harness.checks import check, check_sequence, eventually, repeating, require, until
from harness.compat.etcd.cluster import (
    COMPACTED,
    NODES,
    Cluster,
    ask,
    etcdctl,
    etcdctl_command,
    read,
    refusal,
    url,
)

LEASE_SECONDS = 15
# This many operations must succeed before a kill, while the node is dead, and after its restart.
STRIDE = 10


def text(encoded: str) -> str:
    return base64.b64decode(encoded).decode()


def pairs(answer: Any, field: str = "kvs") -> list[tuple[str, str]]:
    return [(text(each["key"]), text(each.get("value", ""))) for each in answer.get(field, [])]


def lines(name: str) -> list[str]:
    """The complete lines that a background command has printed so far."""
    return Path(f"{name}.out").read_text().split("\n")[:-1]


@contextlib.contextmanager
def background(name: str, *arguments: str, node: int | None = None) -> Iterator[subprocess.Popen[bytes]]:
    command = etcdctl_command(*arguments, node=node)
    with (
        Path(f"{name}.out").open("a") as output,
        Path(f"{name}.log").open("a") as log,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=log) as child,
    ):
        try:
            yield child
        finally:
            child.kill()


def kill_during(cluster: Cluster, what: str, progress: Callable[[], int]) -> None:
    """Kills the leader and then a follower. The work must go on while each is dead, and afterwards."""

    def advance(when: str) -> None:
        goal = progress() + STRIDE
        until(f"{what} go on {when}", lambda: progress() >= goal)

    advance("at first")
    for node, role in cluster.victims():
        with cluster.without(node):
            advance(f"without {role}")
        advance(f"after the restart of {role}")


class Watch(contextlib.ExitStack):
    """A watch of a prefix. The client reconnects by itself, unless the node says that it has no leader."""

    def __init__(self, name: str, prefix: str, revision: int, node: int | None = None) -> None:
        super().__init__()
        self.name, self.prefix, self.node = name, prefix, node
        self.start(revision)

    def start(self, revision: int) -> None:
        self.revision = revision
        arguments = "watch", "--prefix", self.prefix, f"--rev={revision}", "--write-out=json"
        self.child = self.enter_context(background(self.name, *arguments, node=self.node))

    def events(self) -> list[Any]:
        return [event for line in lines(self.name) for event in json.loads(line)["Events"] or []]

    def has_reached(self, revision: int) -> bool:
        """Starts the command again behind its last event if it has ended, as a user would."""
        ended = self.child.poll() is not None
        last = max((event["kv"]["mod_revision"] for event in self.events()), default=self.revision - 1)
        if ended:
            self.start(last + 1)
        return last >= revision


def keys() -> None:
    first = ask("put", "keys/a", "1", node=1)["header"]["revision"]
    second = ask("put", "keys/a", "2", "--prev-kv", node=2)
    check("put returns the previous value", text(second["prev_kv"]["value"]) == "1", second)
    (stored,) = read("keys/a", node=3)["kvs"]
    seen = text(stored["value"]), stored["version"], stored["create_revision"], stored["mod_revision"]
    check("get on another node sees the put", seen == ("2", 2, first, second["header"]["revision"]), stored)
    check_sequence("get reads an old revision", pairs(read("keys/a", f"--rev={first}")), [("keys/a", "1")])

    transaction = 'value("keys/a") = "2"\n\nput keys/a 3\nput keys/b 4\n\nget keys/a\n\n'
    outcomes = [etcdctl("txn", stdin=transaction).split() for _ in range(2)]
    check_sequence("txn takes each branch", outcomes, [["SUCCESS", "OK", "OK"], ["FAILURE", "keys/a", "3"]])
    revisions = [each["mod_revision"] for each in read("--prefix", "keys/")["kvs"]]
    check("its writes share a revision", len(revisions) == 2 and len(set(revisions)) == 1, revisions)
    page = read("--prefix", "keys/", "--limit=1", "--order=DESCEND", "--sort-by=KEY")
    check("get sorts and limits", (pairs(page), page.get("more")) == ([("keys/b", "4")], True), page)

    deletion = ask("del", "--prefix", "keys/", "--prev-kv")
    check_sequence("del returns the keys", pairs(deletion, "prev_kvs"), [("keys/a", "3"), ("keys/b", "4")])
    check_sequence("they are gone", pairs(read("--prefix", "keys/")), [])
    with Watch("history", "keys/", first) as watch:
        until("the watch reaches the deletion", lambda: watch.has_reached(deletion["header"]["revision"]))
        history = [(each.get("type", 0), text(each["kv"]["key"])[-1]) for each in watch.events()]
    expected = [(0, "a"), (0, "a"), (0, "a"), (0, "b"), (1, "a"), (1, "b")]
    check_sequence("watch replays the puts and deletions", history, expected)


def puts_and_watches(cluster: Cluster) -> None:
    numbers = itertools.count()
    acknowledged: dict[str, int] = {}

    def put() -> None:
        key = f"load/{next(numbers)}"
        acknowledged[key] = ask("put", key, f"value of {key}")["header"]["revision"]

    def row(stored: Any) -> tuple[int, str, str, int]:
        return stored["mod_revision"], text(stored["key"]), text(stored["value"]), stored["version"]

    start = read("load/")["header"]["revision"] + 1
    with contextlib.ExitStack() as stack:
        # Each node has a watch that knows only that node, so every kill interrupts one.
        watches = [stack.enter_context(Watch(f"watch{node}", "load/", start, node)) for node in NODES]
        watches.append(stack.enter_context(Watch("watch", "load/", start)))
        with repeating(put, put):
            kill_during(cluster, "puts", lambda: len(acknowledged))
        put()
        end = max(acknowledged.values())
        promised = {(revision, key, f"value of {key}", 1) for key, revision in acknowledged.items()}
        copies = [sorted(map(row, read("--prefix", "load/", f"--rev={end}", node=n)["kvs"])) for n in NODES]
        lost = sorted(each for copy in copies for each in promised.difference(copy))
        check(f"each node has all {len(promised)} acknowledged puts, at their revisions", not lost, lost)
        check("the nodes agree on the unacknowledged ones", copies[0] == copies[1] == copies[2])
        check("no two puts share a revision", len({each[0] for each in copies[0]}) == len(copies[0]))
        for watch in watches:
            name = f"the watch on node {watch.node}" if watch.node else "the watch on any node"
            until(f"{name} reaches revision {end}", functools.partial(watch.has_reached, end))
            seen = [row(each["kv"]) for each in watch.events() if each["kv"]["mod_revision"] <= end]
            check_sequence(f"{name} saw each put once, in order", seen, copies[0])


def transactions(cluster: Cluster) -> None:
    """A counter is incremented by compare-and-swap, and each increment leaves a receipt."""
    numbers = itertools.count()
    outcomes: dict[str, bool] = {}

    def increment() -> None:
        (counter,) = ask("get", "counter")["kvs"]
        value, receipt = int(text(counter["value"])) + 1, f"receipts/{next(numbers)}"
        writes = f"put counter {value}\nput {receipt} {value}"
        answer = ask("txn", stdin=f'mod("counter") = "{counter["mod_revision"]}"\n\n{writes}\n\n\n')
        outcomes[receipt] = answer.get("succeeded", False)

    etcdctl("put", "counter", "0")
    with repeating(increment, increment):
        kill_during(cluster, "transactions", lambda: sum(outcomes.copy().values()))
    final = read("counter")
    total = int(pairs(final)[0][1])
    receipts = dict(pairs(read("--prefix", "receipts/", f"--rev={final['header']['revision']}")))
    values = sorted(map(int, receipts.values()))
    check_sequence(f"each of {total} increments has one winner", values, list(range(1, total + 1)))
    wrong = [receipt for receipt, succeeded in outcomes.items() if succeeded != (receipt in receipts)]
    check("each txn did what it reported", not wrong, wrong)


def grant(key: str) -> str:
    """Puts the key under a new lease, and returns the lease's ID."""
    lease = f"{until('a lease is granted', lambda: ask('lease', 'grant', str(LEASE_SECONDS)))['ID']:x}"
    until(f"{key} is put under its lease", lambda: ask("put", key, "held", f"--lease={lease}"))
    return lease


def abandon(pool: ThreadPoolExecutor, key: str) -> Future[float]:
    """Grants a lease. A thread then measures the seconds from the request until its key is seen gone."""
    began = time.monotonic()
    lease = grant(key)

    def lifetime() -> float:
        until(f"the lease of {key} expires", lambda: not pairs(ask("get", key)), pause=0.5)
        seconds = time.monotonic() - began
        until("timetolive reports the expiry", lambda: ask("lease", "timetolive", lease)["ttl"] == -1)
        return seconds

    return pool.submit(lifetime)


def leases(cluster: Cluster) -> None:
    kept = grant("leases/kept")
    with background("keep-alive", "lease", "keep-alive", kept) as keeper, ThreadPoolExecutor(2) as pool:
        until("the lease is kept alive", lambda: lines("keep-alive"))
        for node, role in cluster.victims():
            before = abandon(pool, "leases/before")
            with cluster.without(node):
                cluster.await_service()
                # A new leader may renew all leases. Once this one has expired, that renewal has run out too.
                after = abandon(pool, "leases/after")
                for when, seconds in ("before", before.result()), ("after", after.result()):
                    what = f"a {LEASE_SECONDS} s lease from {when} the kill of {role} expires, and not early"
                    check(f"{what} ({seconds:.1f} s)", seconds >= LEASE_SECONDS)
                alive = keeper.poll() is None and pairs(read("leases/kept"))
                check(f"keep-alive survives the kill of {role}", alive, lines("keep-alive")[-1])
        status = ask("lease", "timetolive", kept, "--keys")
        holds = 0 < status["ttl"] <= status["granted-ttl"] == LEASE_SECONDS
        attached = list(map(text, status["keys"]))
        check("timetolive lists its key", holds and attached == ["leases/kept"], status)
        listed = [int(each, 16) for each in etcdctl("lease", "list").splitlines()[1:]]
        check("lease list has it", int(kept, 16) in listed, listed)
        etcdctl("lease", "revoke", kept)
        check_sequence("revoke deletes its key", pairs(read("leases/kept")), [])
        eventually("keep-alive ends with the lease", lambda: keeper.poll() is not None)


def locks(cluster: Cluster) -> None:
    Path("lock.out").touch()
    # The sleep is the critical section, during which a second holder would be noticed.
    section = "exec >>lock.out; echo enter $ETCD_LOCK_REV $0; sleep 0.2; echo leave $ETCD_LOCK_REV $0"
    lock = "lock", f"--ttl={LEASE_SECONDS}", "mutex", "--", "sh", "-c", section
    with repeating(*(functools.partial(etcdctl, *lock, name) for name in "abcd")):
        kill_during(cluster, "locks", lambda: len(lines("lock")) // 2)
    log = [line.split() for line in lines("lock")]
    turns = [each[1:] for each in log if each[0] == "enter"]
    serial = [[step, *turn] for turn in turns for step in ("enter", "leave")]
    check_sequence(f"{len(turns)} holders of a lock never overlap", log, serial)
    revisions = [int(revision) for revision, _ in turns]
    check_sequence("their fencing revisions increase", revisions, sorted(set(revisions)))
    check_sequence("each contender had a turn", sorted({name for _, name in turns}), list("abcd"))


def elections(cluster: Cluster) -> None:
    names = ["first", "second", "third"]

    def elected() -> list[str]:
        return [name for name in names if lines(name)]

    def observed() -> list[str]:
        return lines("observer")[1::2]

    def are_candidates(count: int) -> bool:
        return len(pairs(ask("get", "--prefix", "office/"))) == count

    with contextlib.ExitStack() as stack:
        candidates: list[subprocess.Popen[bytes]] = []
        for name in names:
            candidates.append(stack.enter_context(background(name, "elect", "office", name)))
            until(f"the {name} candidate stands", functools.partial(are_candidates, len(candidates)))
        stack.enter_context(background("observer", "elect", "--listen", "office"))
        until("a candidate is elected", lambda: elected() and observed())
        for term, (node, role) in enumerate(cluster.victims(), 1):
            with cluster.without(node):
                cluster.await_service()
                check_sequence(f"the kill of {role} elects nobody", elected(), names[:term])
                candidates[term - 1].send_signal(signal.SIGINT)
                until("a successor is elected", functools.partial(lines, names[term]))
                check_sequence("a resignation elects the next candidate", elected(), names[: term + 1])
        until("the observer sees the last winner", lambda: names[-1] in observed())
        check_sequence("the observer saw each winner once, in order", observed(), names)


def compaction(cluster: Cluster) -> None:
    for node, role in cluster.victims():
        old, new = (ask("put", "compacted", value)["header"]["revision"] for value in ("old", "new"))
        etcdctl("compaction", str(new))
        with cluster.without(node):
            cluster.await_service()
        errors = [refusal("get", "compacted", f"--rev={old}", node=each) for each in NODES]
        check(f"compaction outlasts the kill of {role}", all(COMPACTED in each for each in errors), errors)
    check_sequence("its own revision stays", pairs(read("compacted", f"--rev={new}")), [("compacted", "new")])
    error = refusal("watch", "compacted", f"--rev={old}")
    check("a watch from before it is canceled", COMPACTED in error, error)
    error = refusal("compaction", str(new + 1_000_000))
    check("a future revision is not compacted", "future revision" in error, error)


def maintenance(cluster: Cluster) -> None:
    def members() -> list[tuple[int, list[str]]]:
        answer = until("member list answers", lambda: ask("member", "list"))
        return sorted((each["ID"], each["clientURLs"]) for each in answer["members"])

    statuses = {each["Endpoint"]: each["Status"] for each in ask("endpoint", "status")}
    expected = sorted((each["header"]["member_id"], [endpoint]) for endpoint, each in statuses.items())
    require("endpoint status names three members", len(dict(expected)) == len(NODES), statuses)
    check_sequence("member list agrees with endpoint status", members(), expected)
    clusters = {each["header"]["cluster_id"] for each in statuses.values()}
    complete = all(each.get("version") and each.get("dbSize") for each in statuses.values())
    check("endpoint status has one cluster, versions and sizes", len(clusters) == 1 and complete, statuses)
    for node, role in cluster.victims():
        with cluster.without(node):
            cluster.await_service()
            check(f"endpoint status names a live leader without {role}", cluster.leader() != node)
            sick = [each for each in NODES if refusal("endpoint", "health", node=each)]
            check_sequence("endpoint health fails only for the dead node", sick, [node])
            check_sequence("member list still has it", members(), expected)
    report = ask("endpoint", "health", "--cluster")
    healthy = sorted(each["endpoint"] for each in report if each["health"])
    check_sequence("endpoint health finds all members healthy", healthy, list(map(url, NODES)))
    check_sequence("alarm list is empty", etcdctl("alarm", "list").split(), [])
    before = read("--prefix", "load/")["kvs"]
    output = etcdctl("defrag", "--command-timeout=30s")
    check("defrag finishes on each node", output.count("Finished defragmenting") == len(NODES), output)
    check_sequence("the puts outlast compaction and defrag", read("--prefix", "load/")["kvs"], before)


def run(cluster: Cluster) -> None:
    keys()
    for part in puts_and_watches, transactions, leases, locks, elections, compaction, maintenance:
        part(cluster)
