"""Sends the same random requests to etcd and to Isochrone, and compares answers, errors and watch events.

    ISOCHRONE_BIN=target/release/isochrone \\
        /usr/bin/python3 -m harness.compat.etcd.differential [--requests 100000] [--nodes 3]

Needs Debian's etcd-server, python3-etcd3, python3-grpcio, python3-protobuf, iproute2 and util-linux.
The servers run in a network namespace that has only loopback.
"""

import argparse
import collections
import contextlib
import dataclasses
import os
import random
import re
import sys
from collections.abc import Callable, Iterator

from harness.checks import until
from harness.compat.etcd.generator import LEASES, Generator, candidates, may_tie
from harness.compat.etcd.watchers import Inbox, Stuck
from harness.compat.etcd.wire import Message, Node, revision_of
from harness.namespaces import IS_ISOLATED, isolate
from harness.nodes import Cluster, Etcd

# Isochrone follows etcd 3.5 and later, whereas the reference is Debian's etcd 3.4.
ALLOWED_DIFFERENCES = {
    "Cluster id, member id and Raft term": "They are removed from headers.",
    "Serializable reads, watch requests": "They may lag, so with three nodes a linearizable read goes first.",
    "Order of ties in a sorted range": "Any order passes, and any choice among the ties that a limit cuts.",
    "Order of leases and of a lease's keys": "Both are sorted.",
    "Remaining TTL": "It may differ by five seconds.",
    "Lease ids that the server chooses": "They must be positive.",
    "Batches of events": "Events are flattened, but no revision may be split over answers.",
    "Headers of events and compaction notices": "They are ignored.",
    "Watches at the compacted revision": "None is sent, since 3.4 loses that revision's deletions.",
    "Watch progress": "None is requested, since 3.4 reports it ahead of events.",
    "Watches at negative revisions": "None is sent, since later versions refuse them differently.",
    "Unknown sort orders and targets": "None is sent, since 3.4 can panic.",
    "ignore_* on a key that its Txn deleted": "None is sent, since etcd panics.",
    "A Txn with a bad put and a bad revision": "Either error passes: 3.4 checks puts first, 3.6 in order.",
    "Bodies of JSON errors": "Only the code and the message count, since 3.6 drops the field `error`.",
    "HTTP status of FailedPrecondition": "412, from older gateways, counts as 400.",
}
FAILURES_MAX = 10
WATCHERS_MAX = 10
TTL_TOLERANCE = 5
UNAVAILABLE = 14
SORT_FIELDS = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "VALUE": "value"}
PUT_ERRORS = ["etcdserver: key not found", "etcdserver: requested lease not found"]
COMPACTED = {"code": 11, "message": "etcdserver: mvcc: required revision has been compacted"}
FUTURE = {"code": 11, "message": "etcdserver: mvcc: required revision is a future revision"}


def without_ties(request: Message, answer: Message, unsorted: Message) -> Message:
    """Replaces each pair by the value that it is sorted by, if all are distinct members of `unsorted`."""
    pairs, known = answer.get("kvs", []), {pair.get("key"): pair for pair in unsorted.get("kvs", [])}
    hidden, values = "value" if request.get("keys_only") else None, []
    for pair in pairs:
        whole = known.pop(pair.get("key"), {})
        if not whole or pair != {name: value for name, value in whole.items() if name != hidden}:
            return answer
        values.append(whole.get(SORT_FIELDS[request["sort_target"]]))
    return answer | {"kvs": values} if pairs else answer


def txn_without_ties(request: Message, answer: Message) -> Message:
    """The generator precedes each range that may have ties with a range that returns its candidates."""
    operations = request.get("success" if answer.get("succeeded") else "failure", [])
    responses = list(answer.get("responses", []))
    for n, (operation, response) in enumerate(zip(operations, responses)):
        if "request_txn" in operation and "response_txn" in response:
            nested = txn_without_ties(operation["request_txn"], response["response_txn"])
            responses[n] = {"response_txn": nested}
        elif may_tie(read := operation.get("request_range", {})) and "response_range" in response:
            unsorted = responses[n - 1].get("response_range", {})
            responses[n] = {"response_range": without_ties(read, response["response_range"], unsorted)}
    return answer | {"responses": responses} if responses else answer


def revisions_read(txn: Message) -> Iterator[int]:
    for operation in txn.get("success", []) + txn.get("failure", []):
        yield from revisions_read(operation.get("request_txn", {}))
        if revision := operation.get("request_range", {}).get("revision"):
            yield revision


def outcome(method: str, answer: Message) -> str:
    if reason := answer.get("message") or answer.get("cancel_reason"):
        return reason.removeprefix("etcdserver: ")
    if method == "Txn":
        nested = any("response_txn" in each for each in answer.get("responses", []))
        return ("succeeded" if answer.get("succeeded") else "failed") + (", nested" if nested else "")
    if method in ("LeaseKeepAlive", "LeaseTimeToLive") and int(answer.get("TTL", 0)) <= 0:
        return "no such lease"
    fields = [name for name in ("kvs", "more", "prev_kv", "deleted", "keys", "leases") if name in answer]
    return "ok" + (" with " + ", ".join(fields) if fields else "")


def brief(value: object) -> str:
    """Shortens long keys and values."""
    return re.sub(r"([^ ]{60})[^ ]{60,}([^ ]{20})", r"\1..\2", repr(value))[:10_000]


class Stop(Exception):
    """The failures that have been printed end the run."""


@dataclasses.dataclass
class Watcher:
    request: Message
    id: int
    start: int
    compacted: bool
    route: tuple[str, int]
    inboxes: list[Inbox]

    def sees(self, kind: str) -> bool:
        return not self.compacted and f"NO{kind}" not in self.request["filters"]

    def sentinel(self) -> bytes:
        return self.request["key"] or b"\0"


class Run:
    def __init__(self, options: argparse.Namespace, theirs: Node, ours: list[Node]) -> None:
        self.seed, self.theirs, self.ours = options.seed, theirs, ours
        self.protocols = ["grpc", "json"] if options.protocol == "both" else [options.protocol]
        self.generator, self.router = Generator(options.seed), random.Random(f"routes {options.seed}")
        self.route = self.protocols[0], 0
        self.number = self.passed = self.failed = 0
        self.counts: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)
        self.streams: dict[int, list[Inbox]] = {}
        self.watchers: list[Watcher] = []

    def fail(self, *lines: str) -> None:
        self.failed += 1
        protocol, node = self.route
        print(f"Seed {self.seed}, request {self.number}, {protocol}, node {node}:", *lines, sep="\n  ")
        sys.stdout.flush()

    def judge(self, agree: bool, method: str, request: object, want: object, got: object) -> None:
        if agree:
            self.passed += 1
            return
        self.fail(f"{method} {brief(request)}", f"etcd:      {brief(want)}", f"Isochrone: {brief(got)}")
        if self.failed >= FAILURES_MAX:
            raise Stop

    def equivalent(self, method: str, request: Message, want: Message, got: Message) -> bool:
        if method == "Txn" and want.get("message") in PUT_ERRORS and got in (COMPACTED, FUTURE):
            if got == FUTURE:
                return any(each > self.generator.revision for each in revisions_read(request))
            return any(each < self.generator.compacted for each in revisions_read(request))
        if "code" in want or "code" in got:
            return False
        if method == "Txn":
            return txn_without_ties(request, want) == txn_without_ties(request, got)
        if method == "Range" and may_tie(request):
            unsorted = self.theirs.ask("grpc", "Range", candidates(request))
            return without_ties(request, want, unsorted) == without_ties(request, got, unsorted)
        if method == "LeaseGrant" and not request["ID"]:
            return int(got.get("ID", 0)) > 0 and want == got | {"ID": want["ID"]}
        if method == "LeaseTimeToLive" and int(want.get("TTL", 0)) > 0:
            if abs(int(want["TTL"]) - int(got.get("TTL", 0))) > TTL_TOLERANCE:
                return False
            got = got | {"TTL": want["TTL"]}
        unordered = {"LeaseTimeToLive": "keys", "LeaseLeases": "leases"}.get(method, "")
        if unordered in want and unordered in got:
            want, got = (each | {unordered: sorted(each[unordered], key=repr)} for each in (want, got))
        return want == got

    def refresh(self, node: int) -> None:
        """Brings a node up to date before a request that it may answer from its own replica."""
        if len(self.ours) > 1:
            self.ours[node].ask("grpc", "Range", {"key": b"a"})

    def send(self, method: str, request: Message, label: str = "") -> Message:
        protocol, node = self.route
        if "'serializable': True" in repr(request):
            self.refresh(node)
        servers = self.theirs, self.ours[node]
        want, got = (server.ask(protocol, method, request) for server in servers)
        if UNAVAILABLE in (want.get("code"), got.get("code")):
            self.judge(False, method, request, want, got)
            raise Stop
        if method == "LeaseGrant" and request["ID"] not in LEASES:
            # A short lease may have expired already, so these answers are not compared.
            for server, answer in zip(servers, (want, got)):
                if "ID" in answer:
                    server.ask(protocol, "LeaseRevoke", {"ID": int(answer["ID"])})
        self.generator.observe(method, request, want)
        self.counts[label or method][outcome(method, want)] += 1
        self.judge(want == got or self.equivalent(method, request, want, got), method, request, want, got)
        return want

    def catch_up(self, watchers: list[Watcher]) -> None:
        """Writes a sentinel into each watcher's range, and compares its events up to that one."""

        def write(operation: str, chosen: list[Watcher]) -> int:
            keys = sorted({watcher.sentinel() for watcher in chosen})
            txn = {"success": [{operation: {"key": key}} for key in keys]}
            return revision_of(self.send("Txn", txn, "Sentinel")) if keys else 0

        # The puts come last, so that each watcher's sentinel is the last event that it sees.
        deletions_only = [each for each in watchers if each.sees("DELETE") and not each.sees("PUT")]
        write("request_put", deletions_only)
        deleted = write("request_delete_range", deletions_only)
        put = write("request_put", [each for each in watchers if each.sees("PUT")])
        route = self.route
        for watcher in watchers:
            self.route = watcher.route
            last = put if watcher.sees("PUT") else deleted if watcher.sees("DELETE") else 0
            awaited = None if watcher.compacted else last if last >= watcher.start else 0
            try:
                want, got = (inbox.take(watcher.id, awaited) for inbox in watcher.inboxes)
            except Stuck as error:
                raise Stuck(f"{error}, created by {brief(watcher.request)}") from None
            for each in want:
                kind = each.get("type", "PUT") if "kv" in each else "compaction notice"
                self.counts["Event"][kind + (" with prev_kv" if "prev_kv" in each else "")] += 1
            same = next((n for n, (a, b) in enumerate(zip(want, got)) if a != b), min(len(want), len(got)))
            what = f"After {same} equal events, watcher {watcher.id}"
            self.judge(want == got, what, watcher.request, want[same : same + 3], got[same : same + 3])
        self.route = route

    def watch(self) -> None:
        if len(self.watchers) >= WATCHERS_MAX:
            self.cancel()
        protocol, node = self.route
        inboxes = self.streams.get(node) if protocol == "grpc" else None
        if not inboxes:
            inboxes = [Inbox("etcd", self.theirs, protocol), Inbox("Isochrone", self.ours[node], protocol)]
        if protocol == "grpc":
            self.streams[node] = inboxes
        request = self.generator.watch()
        self.refresh(node)
        want, got = (inbox.ask({"create_request": request}) for inbox in inboxes)
        self.judge(want == got, "Watch", request, want, got)
        if any(want.get(name) != got.get(name) for name in ("watch_id", "canceled")):
            raise Stuck("The streams no longer have the same watchers")
        if want.get("canceled"):
            self.counts["Watch"][outcome("Watch", want)] += 1
            for inbox in inboxes if protocol == "json" else []:
                inbox.stream.close()
            return
        start = request["start_revision"]
        compacted = 0 < start < self.generator.compacted
        when = "future" if start > self.generator.revision else "past" if start else "now"
        self.counts["Watch"]["compacted" if compacted else when] += 1
        watcher = Watcher(request, int(want.get("watch_id", 0)), start, compacted, self.route, inboxes)
        self.watchers.append(watcher)

    def cancel(self) -> None:
        if not self.watchers:
            return
        watcher = self.watchers.pop(self.generator.rng.randrange(len(self.watchers)))
        self.catch_up([watcher])
        if watcher.route[0] == "json":
            self.counts["Cancel"]["by closing the connection"] += 1
            for inbox in watcher.inboxes:
                inbox.stream.close()
            return
        if self.generator.chance(0.2):
            # An unknown id gets no answer. If there were one, it would be taken for the next answer.
            self.counts["Cancel"]["unknown id"] += 1
            for inbox in watcher.inboxes:
                inbox.stream.send({"cancel_request": {"watch_id": 2**40}})
        request = {"cancel_request": {"watch_id": watcher.id}}
        self.refresh(watcher.route[1])
        want, got = ([each.ask(request), *each.received.pop(watcher.id, [])] for each in watcher.inboxes)
        self.counts["Cancel"]["after a compaction notice" if watcher.compacted else "ok"] += 1
        route, self.route = self.route, watcher.route
        self.judge(want == got, "Watch", request, want, got)
        self.route = route

    def compact(self) -> None:
        request = self.generator.compact()
        # The sentinels add up to three revisions, so a revision just ahead may become valid.
        if self.generator.compacted < request["revision"] <= self.generator.revision + 3:
            self.catch_up(self.watchers)
        self.send("Compact", request)

    def run(self, requests: int) -> None:
        def call(method: str, make: Callable[[], Message]) -> Callable[[], object]:
            return lambda: self.send(method, make())

        generator = self.generator
        mix = {
            call("Put", generator.put): 27,
            call("Put", generator.large_put): 0.03,
            call("Range", generator.range): 26,
            call("DeleteRange", generator.delete): 5,
            call("Txn", generator.txn): 26,
            call("Txn", generator.long_txn): 0.4,
            call("LeaseGrant", generator.grant): 4,
            call("LeaseRevoke", generator.lease_id): 1.2,
            call("LeaseKeepAlive", generator.lease_id): 1.5,
            call("LeaseTimeToLive", generator.time_to_live): 3,
            call("LeaseLeases", dict): 1,
            self.compact: 0.8,
            self.watch: 2.5,
            self.cancel: 0.8,
        }
        for action in generator.rng.choices(list(mix), list(mix.values()), k=requests):
            self.number += 1
            self.route = self.router.choice(self.protocols), self.router.randrange(len(self.ours))
            self.counts["Protocol"][self.route[0]] += 1
            action()
        self.catch_up(self.watchers)
        self.send("Range", {"key": b"\0", "range_end": b"\0"})

    def report(self) -> None:
        for kind, counts in sorted(self.counts.items()):
            print(f"{kind}: {counts.total()}")
            for what, count in counts.most_common():
                print(f"{count:9}  {what}")
        print(f"{self.passed} passed, {self.failed} failed", flush=True)


def serves(port: int) -> bool:
    return "header" in Node(port).ask("grpc", "Range", {"key": b"a"})


def main() -> bool:
    table = "\n".join(f"  {what:42}{how}" for what, how in ALLOWED_DIFFERENCES.items())
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog=f"allowed differences:\n{table}",
        formatter_class=argparse.RawTextHelpFormatter,
    )
    parser.add_argument("--requests", type=int, default=2000)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=1)
    parser.add_argument("--protocol", choices=["grpc", "json", "both"], default="both")
    parser.add_argument("--self-check", action="store_true", help="use a second etcd in place of Isochrone")
    options = parser.parse_args()
    if not IS_ISOLATED and os.access("/dev/shm", os.W_OK):
        os.environ["TMPDIR"] = "/dev/shm"
    isolate()
    etcd, other = (Etcd(flags=["--unsafe-no-fsync"]) for _ in range(2))
    second = other if options.self_check else Cluster(options.nodes, ["--memory=1GB"], services=["etcd"])
    with etcd, second:
        reference, ports = etcd.port("etcd", 1), second.ports("etcd")
        until("the keys are served", lambda: all(map(serves, [reference, *ports])))
        run = Run(options, Node(reference), [Node(ports[n % len(ports)]) for n in range(options.nodes)])
        try:
            with contextlib.suppress(Stop):
                run.run(options.requests)
        except (Stuck, ConnectionError) as error:
            run.fail(str(error))
        run.report()
    return not run.failed


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
