"""Runs random transactions on Isochrone and on a live PostgreSQL, and compares what their slots give.

The streams of test_decoding and pgoutput must be equal but for positions, ids and the order of rows within
one statement. PostgreSQL's positions tell which statement made a change. Isochrone's must rise strictly
within a transaction and from commit to commit, and be the same at every node and on a second read.

Each seed is a schema and a batch of transactions. The first difference of each kind is shrunk, and printed as
a script for psql. ISOCHRONE_BIN names the binary.
"""

import argparse
import bisect
import collections
import contextlib
import itertools
import re
import sys
import textwrap
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple, TypeVar

from compat.sql.servers import Client, cluster, postgres
from harness.compat.sql.decoding_streams import PLUGINS, Line, misplaced, must, normalize, peek, position
from harness.compat.sql.decoding_transactions import PREAMBLE, WEIGHTS, Generator, Step, Transaction

SEEDS_PER_CLUSTER = 20
LOGICAL = "-c wal_level=logical"
T = TypeVar("T")


class Difference(NamedTuple):
    kind: str
    transaction: int
    detail: str


class Diverged(Exception):
    """The servers have answered a statement differently, so their tables may differ from here on."""


class Servers(NamedTuple):
    reference: int
    subjects: list[int]  # The first one gets the writes.
    control: bool


class Trial:
    """Runs a script on empty schemas. A row in `marks` follows each transaction, to align the streams."""

    def __init__(self, servers: Servers, script: list[Transaction]) -> None:
        self.control, self.nodes = servers.control, [Client(port) for port in servers.subjects]
        self.theirs, self.ours = Client(servers.reference), self.nodes[0]
        self.observer = Client(servers.reference)  # It also answers while a transaction has failed.
        self.steps: list[Step] = []
        self.ends: list[int] = []  # PostgreSQL's position after each of `steps`.
        self.transcript: list[str] = []  # One entry for each transaction.
        self.counts: collections.Counter[str] = collections.Counter()
        self.differences: list[Difference] = []
        for client in self.theirs, self.ours:
            self.reset(client)
        if self.control:  # Other plans visit rows in another order.
            must(
                self.ours, "SET enable_seqscan = off; SET enable_bitmapscan = off; SET enable_hashjoin = off"
            )
        with contextlib.suppress(Diverged):
            for transaction in script:
                self.transact(transaction)
        for client in self.theirs, self.ours:
            must(client, "ROLLBACK")
        for plugin in PLUGINS:
            self.differences += self.compare(plugin)
        for client in self.theirs, self.observer, *self.nodes:
            client.close()

    @staticmethod
    def reset(client: Client) -> None:
        must(client, "SET statement_timeout = 0")
        must(client, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
        must(client, "DROP PUBLICATION IF EXISTS keyed, bare; DROP SCHEMA IF EXISTS keyed, bare CASCADE")
        must(client, "; ".join([*PREAMBLE, "CREATE TABLE marks (n int)"]))
        for plugin in PLUGINS:
            must(client, f"SELECT pg_create_logical_replication_slot('{plugin}', '{plugin}')")

    def transact(self, transaction: Transaction) -> None:
        self.transcript.append("")
        if transaction.end:
            self.execute(Step("begin", "BEGIN"))
        for step in transaction.steps:
            if step.guarded:
                self.execute(Step("savepoint", "SAVEPOINT guard"))
            succeeded = self.execute(step)
            self.counts.update({"statements": 1, "failed": int(not succeeded)})
            if step.guarded:
                self.execute(Step("savepoint", "RELEASE guard" if succeeded else "ROLLBACK TO guard"))
            elif not succeeded:
                break
        if transaction.end:
            self.execute(Step("end", transaction.end))
        self.counts["transactions"] += 1
        for client in self.theirs, self.ours:
            must(client, "INSERT INTO keyed.marks VALUES (0)")

    def execute(self, step: Step) -> bool:
        self.transcript[-1] += f"{step.sql};\n" + (step.copy and step.copy + "\\.\n")
        if " SPLIT AT " in step.sql:
            return self.control or self.ours.ask(step.sql).state is None
        want, got = (client.ask(step.sql, step.copy.encode()) for client in (self.theirs, self.ours))
        self.steps.append(step)
        self.ends.append(position(must(self.observer, "SELECT pg_current_wal_insert_lsn()")[0][0]))
        if want.tag != got.tag or got.state in ("lost", "XX000"):  # Which error it is, is for fuzz.py.
            kind = f"answer to {step.kind}: {got.state or 'success'}, expected {want.state or 'success'}"
            detail = f"{step.sql}\nexpected {want.message or want.tag}\ngot      {got.message or got.tag}"
            self.differences.append(Difference(kind, len(self.transcript) - 1, detail))
            raise Diverged
        return want.state is None

    def compare(self, plugin: str) -> Iterator[Difference]:
        want, last = peek(self.theirs, plugin), len(self.transcript) - 1
        try:
            got, *again = (peek(node, plugin) for node in [self.ours, *(self.nodes[1:] or self.nodes)])
        except AssertionError as error:
            yield Difference(f"{plugin}: reading fails", last, str(error))
            return
        self.counts["lines"] += len(want)
        for other in again:
            if other != got:
                detail = next(f"{a}\n{b}" for a, b in itertools.zip_longest(got, other) if a != b)
                yield Difference(f"{plugin}: two reads differ", last, detail)
        if pair := misplaced(got, strict=not self.control):
            yield Difference(f"{plugin}: positions do not rise", last, pair)
        theirs, ours = (between_marks(normalize(lines, plugin)) for lines in (want, got))
        if len(theirs) != len(ours):
            yield Difference(f"{plugin}: number of marks", last, f"expected {len(theirs)}, got {len(ours)}")
            return
        for number in range(self.counts["transactions"]):
            if found := self.mismatch(theirs[number], ours[number]):
                yield Difference(f"{plugin}: {found[0]}", number, found[1])

    def source(self, line: Line) -> int | None:
        """The step behind a line of PostgreSQL. A message has the position of its end, a row of its start."""
        if line.text in ("BEGIN", "COMMIT"):
            return None
        return bisect.bisect_right(self.ends, line.lsn - line.text.startswith("message"))

    def mismatch(self, want: list[Line], got: list[Line]) -> tuple[str, str] | None:
        """The kind and the description of the first difference in one transaction."""
        rest = (line.text for line in got)
        for source, lines in itertools.groupby(want, self.source):
            step = Step("BEGIN or COMMIT", "") if source is None else self.steps[source]
            theirs = [line.text for line in lines]
            ours = list(itertools.islice(rest, len(theirs)))
            if source is not None and step.kind != "outbox":
                a, b = collections.Counter(theirs), collections.Counter(ours)
                theirs, ours = sorted(a - b), sorted(b - a)
            for wanted, given in itertools.zip_longest(theirs, ours, fillvalue="nothing"):
                if wanted != given:
                    return step.kind, f"{step.sql}\nexpected {wanted}\ngot      {given}".lstrip()
        extra = list(itertools.islice(rest, 3))
        return ("extra lines", "\n".join(["expected nothing, got", *extra])) if extra else None


def between_marks(lines: list[Line]) -> list[list[Line]]:
    """What lies before, between and after the transactions that insert a mark and do nothing else."""
    marks = [
        n
        for n, (before, line, after) in enumerate(zip(lines, lines[1:], lines[2:]), 1)
        if "keyed.marks" in line.text and (before.text, after.text) == ("BEGIN", "COMMIT")
    ]
    return [lines[a + 2 : b - 1] for a, b in itertools.pairwise([-2, *marks, len(lines) + 1])]


def reduce(items: list[T], still_fails: Callable[[list[T]], bool]) -> list[T]:
    """Leaves out ever shorter runs of items, from the end."""
    size = len(items)
    while size := size // 2:
        for end in range(len(items), 0, -size):
            if (fewer := items[: max(end - size, 0)] + items[end:]) and still_fails(fewer):
                items = fewer
    return items


def report(
    servers: Servers, script: list[Transaction], trial: Trial, found: Difference, seconds: float
) -> str:
    """The shortest script found in `seconds` that shows a difference of the same kind."""
    deadline = time.monotonic() + seconds

    def still_fails(candidate: list[Transaction]) -> bool:
        nonlocal trial, found
        if time.monotonic() < deadline:
            shorter = Trial(servers, candidate)
            for difference in shorter.differences:
                if difference.kind == found.kind:
                    trial, found = shorter, difference
                    return True
        return False

    *earlier, last = script[: found.transaction + 1]
    setup = [transaction for transaction in earlier if transaction.steps[0].kind == "setup"]
    tables = {*re.findall(r"(?:keyed|bare)\.(\w+)", found.detail), "parent", "audit"}
    related = [t for t in earlier if any(tables & set(re.findall(r"\w+", step.sql)) for step in t.steps)]
    guesses = [t for t in related if t in setup], related, setup
    earlier = next((guess for guess in guesses if still_fails([*guess, last])), earlier)
    last = last._replace(steps=reduce(last.steps, lambda s: still_fails([*earlier, last._replace(steps=s)])))
    reduce(earlier, lambda fewer: still_fails([*fewer, last]))
    sql = "; ".join(PREAMBLE) + ";\n" + "".join(trial.transcript[: found.transaction + 1])
    return textwrap.indent((sql if seconds else "") + textwrap.indent(found.detail, "-- "), "    ")


@contextlib.contextmanager
def start(nodes: int, control: bool) -> Iterator[Servers]:
    with contextlib.ExitStack() as stack:
        reference, *second = (stack.enter_context(postgres(options=LOGICAL)) for _ in range(1 + control))
        yield Servers(reference, second or stack.enter_context(cluster(nodes)), control)


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=10, help="how many")
    parser.add_argument("--transactions", type=int, default=60, help="for each seed")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1)
    parser.add_argument("--control", action="store_true", help="test a second PostgreSQL 15")
    parser.add_argument("--without", nargs="+", default=[], choices=[*WEIGHTS, "large"], help="kinds to omit")
    parser.add_argument("--shrink", type=float, default=20, help="seconds for each script; 0 prints none")
    args = parser.parse_args()
    counts: collections.Counter[str] = collections.Counter()
    kinds: collections.Counter[str] = collections.Counter()
    seeds = range(args.seed, args.seed + args.seeds)
    for first in range(0, len(seeds), SEEDS_PER_CLUSTER):
        with start(args.nodes, args.control) as servers:
            for seed in seeds[first : first + SEEDS_PER_CLUSTER]:
                script = Generator(seed, args.without).script(args.transactions)
                trial, shown = Trial(servers, script), set()
                counts += trial.counts
                for found in trial.differences:
                    if found.kind not in kinds:
                        print(f"seed {seed}, transaction {found.transaction}: {found.kind}", flush=True)
                        seconds = 0 if found.transaction in shown else args.shrink
                        print(report(servers, script, trial, found, seconds), flush=True)
                        shown.add(found.transaction)
                    kinds[found.kind] += 1
    for kind, n in kinds.most_common():
        print(n, kind)
    print("decoding:", *(f"{n} {what}," for what, n in counts.items()), kinds.total(), "differences")
    return bool(kinds)


if __name__ == "__main__":
    sys.exit(main())
