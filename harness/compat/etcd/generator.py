"""Random requests over so few keys and leases that they collide."""

import random

from harness.compat.etcd.wire import Message, revision_of

KEYS = [b"\0", b"\0\0", b"\0\xff", b"\x01", b"a", b"a\0", b"a\0\0", b"a\0b", b"aa", b"ab", b"a\xff"]
KEYS += [b"a\xff\xff", b"b", b"b/", b"b/1", b"b/2", b"b/3", b"b0", b"c", b"k" * 300, b"\x80", b"\xff"]
KEYS += [b"\xff\0", b"\xff\xff"]
VALUES = [b"", b"", b"\0", b"\xff", b"x", b"x\0", b"xy", b"y", "é".encode()]
INT64_MAX = 2**63 - 1
LEASES = [1, 2, 3, 255, 2**32, INT64_MAX, -7]
TTL_MAX = 9_000_000_000
LONG_TTLS = [1_000_000, 1_000_001, 2**31, 2**32 + 1, TTL_MAX]
SHORT_TTLS = [-(2**63), -1, 0, 1, 2, 3, 60]
SHORT_LEASE = 99
OPERATIONS_MAX = 128
TOO_LARGE = 1_700_000
COMPARED = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "LEASE": "lease"}
BOUNDS = ["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"]


def may_tie(request: Message) -> bool:
    return request.get("sort_target", "KEY") != "KEY"


def candidates(request: Message) -> Message:
    """The range that returns, in key order and with their values, the pairs that `request` sorts."""
    kept = {name: request[name] for name in ("key", "range_end", "revision", *BOUNDS) if name in request}
    reads_all = request.get("sort_order", "NONE") != "NONE" or any(request.get(name) for name in BOUNDS)
    # Without an order or a bound, etcd reads one pair more than the limit, and sorts only those.
    if not reads_all and 0 < request.get("limit", 0) < INT64_MAX:
        kept["limit"] = request["limit"] + 1
    return kept


def avoid_panic(txn: Message, deleted: list[Message]) -> list[Message]:
    """Keeps puts from reusing a key's value or lease after a deletion. Returns the deletions so far.

    The check for duplicate keys misses ranges without an end, and deletions in some nested transactions.
    """
    after = []
    for branch in txn["success"], txn["failure"]:
        before = list(deleted)
        for operation in branch:
            if "request_txn" in operation:
                before = avoid_panic(operation["request_txn"], before)
            elif "request_delete_range" in operation:
                before.append(operation["request_delete_range"])
            elif (put := operation.get("request_put")) and any(covers(each, put["key"]) for each in before):
                put.pop("ignore_value", None)
                put.pop("ignore_lease", None)
        after += before
    return after


def covers(span: Message, key: bytes) -> bool:
    end = span.get("range_end") or span["key"] + b"\0"
    return span["key"] <= key and (end == b"\0" or key < end)


class Generator:
    """Learns the current revisions and leases from etcd's answers, to aim at their edges."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.revision, self.compacted = 1, 0
        self.leases: set[int] = set()

    def observe(self, method: str, request: Message, answer: Message) -> None:
        self.revision = max(self.revision, revision_of(answer))
        if "code" in answer:
            return
        if method == "Compact":
            self.compacted = request["revision"]
        elif method == "LeaseGrant" and request["ID"] in LEASES:
            self.leases.add(request["ID"])
        elif method == "LeaseRevoke":
            self.leases.discard(request["ID"])

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def flags(self, **probabilities: float) -> Message:
        return {name: True for name, probability in probabilities.items() if self.chance(probability)}

    def key(self) -> bytes:
        return b"" if self.chance(0.004) else self.rng.choice(KEYS)

    def value(self) -> bytes:
        if self.chance(0.003):
            return self.rng.randbytes(self.rng.choice([5000, 5000, 70_000, 70_000, 300_000]))
        return self.rng.choice(VALUES) if self.chance(0.7) else self.rng.randbytes(self.rng.randrange(20))

    def lease(self) -> int:
        return self.rng.choice(sorted(self.leases) if self.leases and self.chance(0.8) else LEASES)

    def span(self, single: float) -> Message:
        key = self.key()
        if self.chance(single):
            return {"key": key}
        if self.chance(0.15):
            return {"key": b"\0", "range_end": b"\0"}
        stem = key.rstrip(b"\xff")
        prefix_end = stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"
        above = self.rng.choice([each for each in KEYS if each > key] or [b"\0"])
        ends = [b"\0", key, key + b"\0", prefix_end, prefix_end, above, above, above, self.rng.choice(KEYS)]
        return {"key": key, "range_end": self.rng.choice(ends)}

    def recent(self) -> int:
        return max(1, self.revision - int(self.rng.expovariate(1 / 25)))

    def any_revision(self) -> int:
        if self.chance(0.65):
            return self.rng.randint(self.compacted, self.revision) if self.chance(0.5) else self.recent()
        near = self.rng.choice([self.compacted, self.revision]) + self.rng.randint(-1, 1)
        return near if self.chance(0.7) else self.rng.choice([1, -1, -2, -(2**63), INT64_MAX])

    def range(self, historical: float = 0.35) -> Message:
        request = self.span(0.2) | self.flags(keys_only=0.2, count_only=0.1, serializable=0.2)
        if self.chance(0.4):
            request["limit"] = self.rng.choice([1, 1, 2, 3, 5, 13, 100, -1, INT64_MAX])
        if self.chance(historical):
            request["revision"] = self.any_revision()
        if self.chance(0.45):
            request["sort_order"] = self.rng.choice(["NONE", "ASCEND", "DESCEND"])
            request["sort_target"] = self.rng.choice(["KEY", "VERSION", "CREATE", "MOD", "VALUE"])
        return request | {name: self.any_revision() for name in BOUNDS if self.chance(0.07)}

    def put(self, ignoring: float = 0.08) -> Message:
        request = {"key": self.key()} | self.flags(prev_kv=0.4, ignore_value=ignoring, ignore_lease=ignoring)
        if "ignore_value" not in request or self.chance(0.1):
            request["value"] = self.value()
        if self.chance(0.1 if "ignore_lease" in request else 0.3):
            request["lease"] = self.lease()
        return request

    def large_put(self) -> Message:
        return {"key": self.key(), "value": self.rng.randbytes(self.rng.choice([1_000_000, TOO_LARGE]))}

    def delete(self) -> Message:
        return self.span(0.8) | self.flags(prev_kv=0.5)

    def compare(self) -> Message:
        target = self.rng.choice([*COMPARED, "VALUE"])
        result = self.rng.choice(["EQUAL", "NOT_EQUAL", "GREATER", "LESS"])
        compare = self.span(0.7) | {"target": target, "result": result}
        if self.chance(0.03):
            return compare
        # The operand may belong to another target, and then counts as zero.
        operand = target if self.chance(0.97) else self.rng.choice([*COMPARED, "VALUE"])
        if operand == "VALUE":
            return compare | {"value": self.rng.choice(VALUES)}
        usual = {"VERSION": self.rng.randint(-1, 4), "LEASE": self.lease()}.get(operand, self.recent())
        return compare | {COMPARED[operand]: 0 if self.chance(0.3) else usual}

    def operations(self, depth: int, read_only: bool) -> list[Message]:
        operations: list[Message] = []
        for _ in range(self.rng.choice([0, 1, 1, 2, 2, 3, 5])):
            draw = 0 if read_only else self.rng.random()
            if draw < 0.35:
                request = self.range(historical=0.15)
                if may_tie(request):
                    operations.append({"request_range": candidates(request)})
                operations.append({"request_range": request})
            elif draw < 0.75:
                operations.append({"request_put": self.put(ignoring=0.04)})
            elif draw < 0.88:
                operations.append({"request_delete_range": self.delete()})
            elif draw < 0.882:
                operations.append({})
            elif depth < 3:
                operations.append({"request_txn": self.txn(depth + 1)})
        return operations

    def txn(self, depth: int = 0) -> Message:
        read_only = self.chance(0.15)
        txn = {
            "compare": [self.compare() for _ in range(self.rng.choice([0, 1, 1, 1, 2, 3]))],
            "success": self.operations(depth, read_only),
            "failure": self.operations(depth, read_only),
        }
        if not depth:
            avoid_panic(txn, [])
        return txn

    def long_txn(self) -> Message:
        """Has about as many operations as are allowed. A nested transaction shares its parent's allowance."""
        part = self.rng.choice(["compare", "success", "failure"])
        outer = self.rng.choice([0, 0, 1, 60])
        count = OPERATIONS_MAX - outer + self.rng.randint(-1, 1)

        def read() -> Message:
            return {"request_range": {"key": self.rng.choice(KEYS), "count_only": True}}

        compare = {"key": self.key(), "result": "LESS", "target": "MOD", "mod_revision": INT64_MAX}
        txn = {part: [compare if part == "compare" else read() for _ in range(count)]}
        return {"success": [{"request_txn": txn}, *(read() for _ in range(outer - 1))]} if outer else txn

    def compact(self) -> Message:
        revision = self.revision + self.rng.randint(1, 9) if self.chance(0.15) else self.any_revision()
        return {"revision": revision} | self.flags(physical=0.2)

    def grant(self) -> Message:
        """A lease outside LEASES may be short, and the caller revokes it at once."""
        if self.chance(0.25):
            return {"ID": self.rng.choice([0, SHORT_LEASE]), "TTL": self.rng.choice(SHORT_TTLS + LONG_TTLS)}
        ttls = [TTL_MAX + 1, INT64_MAX] if self.chance(0.1) else LONG_TTLS
        return {"ID": self.rng.choice(LEASES), "TTL": self.rng.choice(ttls)}

    def lease_id(self) -> Message:
        return {"ID": 0 if self.chance(0.03) else self.lease()}

    def time_to_live(self) -> Message:
        return self.lease_id() | self.flags(keys=0.7)

    def watch(self) -> Message:
        request = self.span(0.3) | self.flags(prev_kv=0.5)
        if self.chance(0.03):
            request["key"] = b""
        if self.chance(0.35):
            request["watch_id"] = self.rng.choice([1, 2, 3, 1000, INT64_MAX])
        filters = self.rng.choices([[], ["NOPUT"], ["NODELETE"], ["NOPUT", "NODELETE"]], [12, 3, 3, 1])[0]
        start = self.rng.choice([0, self.revision + self.rng.randint(1, 30), self.any_revision()])
        if self.chance(0.1):
            start = self.rng.choice([self.compacted - 1, self.compacted + 1])
        # No sentinel reaches a watcher that filters out everything, so it must have no history to read.
        if start < 0 or start == self.compacted or (len(filters) == 2 and start <= self.revision):
            start = 0
        return request | {"filters": filters, "start_revision": start}
