"""Runs random queries of the kind that ORMs write, and compares results and rows read with PostgreSQL 15.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.sql.plans [--examples 10]
    # These look for wrong answers, the second in parallel plans:
    python3 -m harness.compat.sql.plans --rows 500 --edge-cases --random-settings --variants 3
    python3 -m harness.compat.sql.plans --rows 2000 --parallel

The run fails if a result differs, or if 1 % of the queries or more are offenders. An offender reads more than
ten times PostgreSQL's rows plus 100, or times out where PostgreSQL does not. With several nodes, the
client's node leads no shard, and the run also fails if a statement's messages grow with its rows. To replay
a query, add --query NUMBER to the same options.
"""

import argparse
import collections
import contextlib
import dataclasses
import functools
import math
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from compat.sql.servers import Answer, difference
from harness.compat.sql import parallel, plan_applications, settings
from harness.compat.sql.measure import (
    EXCESS_ROWS,
    OFFENDERS_SHARE_MAX,
    TIMED_OUT,
    ExplainError,
    Session,
    Statement,
    control,
    excessive,
    sent_messages,
)
from harness.compat.sql.plan_applications import BULK_ROWS, ApplicationGenerator
from harness.compat.sql.plan_edge_cases import EdgeCaseGenerator
from harness.compat.sql.plan_queries import Query
from harness.compat.sql.plan_schema import TABLES, Data, definitions
from harness.nodes import Cluster

SKIPPED_SHARE_MAX = 0.02  # A run that cannot judge this many queries fails.
# A statement may take one more message for so many more rows that it is about, and that it reads.
MESSAGE_ROWS, MESSAGE_ROWS_READ = 20, 100
COUNTS_MAX = 3  # Heartbeats are messages too, so the least of some counts is taken.
PLACED_SECONDS = 120  # After this long the leaders are placed again.
DISTURBED_SHARDS = 11  # With --parallel, each table gets the boundaries of so many shards too.
ATTEMPTS_MAX = 5  # Of a write that loses its leader.
KINDS = {**ApplicationGenerator.kinds, **EdgeCaseGenerator.kinds}
SCANS = "seqscan", "indexscan", "indexonlyscan", "bitmapscan"
METHODS = "nestloop", "hashjoin", "mergejoin", "hashagg", "sort", "incremental_sort", "material", "memoize"


@dataclasses.dataclass
class Finding:
    verdict: str  # "differ", "offend", "grow" or "skipped"
    reason: str
    finished: bool = True


def load(data: Data, ours: Session, theirs: Session, split: bool) -> None:
    for sql in definitions():
        ours.require(sql)
        theirs.require(sql)
    with ThreadPoolExecutor(1) as background:
        copies = []
        for table in TABLES:
            for lines in data.batches(table):
                copies.append(background.submit(ours.copy, table.name, lines))
                theirs.copy(table.name, lines)
        theirs.require("VACUUM ANALYZE")
        for copy in copies:
            copy.result()
    for table in TABLES if split else []:
        ours.require(data.split(table))
    ours.require("ANALYZE")


def move_leaders_from_gateway(ours: Session, nodes: int) -> None:
    """The cluster leaves a leader that was placed by hand alone for five minutes."""
    for n, (shard,) in enumerate(ours.require("SELECT shard FROM isochrone.shards ORDER BY shard")):
        ours.require(f"ALTER SHARD {shard.decode()} TRANSFER LEADER TO {2 + n % min(2, nodes - 1)}")


def determined(answer: Answer, query: Query) -> Answer:
    if query.compared_columns is None:
        return answer
    return answer._replace(rows=[row[: query.compared_columns] for row in answer.rows])


class Run:
    def __init__(self, options: argparse.Namespace, nodes: Cluster, ours: Session, theirs: Session) -> None:
        self.options, self.nodes, self.ours, self.theirs = options, nodes, ours, theirs
        self.counts: collections.Counter[str] = collections.Counter()
        self.kinds: collections.Counter[str] = collections.Counter()
        self.offenders: dict[str, list[int]] = collections.defaultdict(list)
        self.placed = -math.inf  # When the leaders were last moved.
        self.seconds = {ours.name: 0.0, theirs.name: 0.0}
        self.disturbance = parallel.Disturbance(options.seed) if options.parallel else None

    def draw_settings(self, number: int) -> str:
        """Returns the statements that turned something off."""
        rng = random.Random(f"settings {self.options.seed} {number}")
        share = rng.choice([0.1, 0.3, 0.6])
        # On small tables the planner would seldom choose an index of its own accord.
        off = {name: rng.random() < (0.6 if name == "seqscan" else share) for name in SCANS + METHODS}
        statements = [f"SET enable_{name} = {'off' if off[name] else 'on'}; " for name in off]
        self.ours.require("".join(statements))
        return "".join(sql for sql in statements if "= off" in sql)

    def answer(self, session: Session, query: Query) -> Answer:
        ask = functools.partial(session.run, query.statement)
        for _ in range(ATTEMPTS_MAX if self.disturbance and query.statement.writes else 1):
            answer = self.disturbance.insist(ask) if self.disturbance else ask()
            self.seconds[session.name] += session.seconds
            if answer.state != parallel.ABORTED:
                break
        return determined(answer, query)

    def messages(self, statement: Statement) -> int:
        port = self.nodes.ports("http")[0]
        before = sent_messages(port)
        if (answer := self.ours.run(statement)).state:
            raise ExplainError(answer)
        return sent_messages(port) - before

    def judge_messages(self, small: Statement, large: Statement) -> Finding | None:
        self.counts["counted"] += 1
        try:
            read = max(0, self.ours.rows_read(large) - self.ours.rows_read(small))
            few = min(self.messages(small) for _ in range(COUNTS_MAX))
            allowed = few + (BULK_ROWS[1] - BULK_ROWS[0]) / MESSAGE_ROWS + read / MESSAGE_ROWS_READ
            for _ in range(COUNTS_MAX):
                if (many := self.messages(large)) <= allowed:
                    return None
        except ExplainError as error:
            return Finding("grow", f"with {BULK_ROWS[1]} rows: {error}", finished=False)
        return Finding("grow", f"{few} messages for {BULK_ROWS[0]} rows, {many} for {BULK_ROWS[1]}")

    def act_as(self, role: str | None) -> None:
        for session in self.ours, self.theirs:
            session.require(f"SET ROLE {role or 'NONE'}")

    def judge(self, query: Query) -> Finding | None:
        want = self.answer(self.theirs, query)
        if want.state:
            return Finding("skipped", f"PostgreSQL: {want.state} {want.message}", finished=False)
        got = self.answer(self.ours, query)
        self.counts["with rows"] += bool(want.rows)
        if got.state == TIMED_OUT:
            reason = f"timed out; PostgreSQL took {self.theirs.seconds * 1000:.0f} ms"
            if self.disturbance:
                return Finding("differ", reason, finished=False)  # A part may hang.
            return Finding("skipped" if self.options.results_only else "offend", reason, finished=False)
        if reason := difference(want, got, query.ordered):
            return Finding("differ", reason)
        if self.disturbance:
            statement = query.statement
            self.disturbance.sample(
                lambda explain: self.ours.run(dataclasses.replace(statement, sql=explain + statement.sql))
            )
        if self.options.results_only:
            return None
        larger = query.larger if self.nodes.size > 1 else None
        if larger and (finding := self.judge_messages(query.statement, larger)):
            return finding
        try:
            read = self.ours.rows_read(query.statement)
        except ExplainError as error:
            return Finding("offend" if error.state == TIMED_OUT else "differ", str(error), finished=False)
        try:
            if read > EXCESS_ROWS and excessive(read, needed := self.theirs.rows_read(query.statement)):
                return Finding("offend", f"read {read} rows; PostgreSQL read {needed}")
        except ExplainError as error:
            return Finding("skipped", f"PostgreSQL: {error}", finished=False)
        return None

    def check(self, number: int, variants: list[Query]) -> None:
        disabled = self.draw_settings(number) if self.options.random_settings else ""
        counts_messages = variants[0].larger and self.nodes.size > 1 and not self.disturbance
        if counts_messages and time.monotonic() > self.placed + PLACED_SECONDS:
            move_leaders_from_gateway(self.ours, self.nodes.size)
            self.placed = time.monotonic()
        if role := variants[0].role:
            self.act_as(role)
            disabled += f"SET ROLE {role}; "
        # Plans are printed afterwards, so that the variants run one after another in a replay too.
        for query, found in [(query, self.judge(query)) for query in variants]:
            finding = found or Finding("pass", "passes")
            self.kinds[query.kind] += 1
            self.counts[finding.verdict] += 1
            if finding.verdict == "offend":
                self.offenders[query.kind].append(number)
            example = self.options.query or (found and self.counts[found.verdict] <= self.options.examples)
            if example or finding.verdict in ("differ", "grow", "skipped"):
                print(f"query {number} ({query.kind}, {finding.verdict}): {finding.reason:.600}", flush=True)
            if example or finding.verdict in ("differ", "grow"):
                print(f"  {disabled}{query.statement}")
            if example:
                print(self.ours.plan(query.statement, finding.finished))
                print(self.theirs.plan(query.statement), end="\n\n", flush=True)
        if role:
            self.act_as(None)

    def report(self) -> bool:
        total = self.kinds.total()
        for kind, numbers in sorted(self.offenders.items(), key=lambda item: -len(item[1])):
            print(f"{kind}: {len(numbers)} of {self.kinds[kind]} offend, such as", *numbers[:15])
        print("time in queries:", ", ".join(f"{name} {took:.1f} s" for name, took in self.seconds.items()))
        share = self.counts["offend"] / max(1, total - self.counts["skipped"])
        counts = ", ".join(f"{self.counts[what]} {what}" for what in ("with rows", "skipped", "differ"))
        offenders = "" if self.options.results_only else f", {self.counts['offend']} offend ({share:.2%})"
        if self.counts["counted"]:
            print(f"messages grow with rows in {self.counts['grow']} of {self.counts['counted']} queries")
        print(f"plans: {total} queries, {counts}{offenders}")
        has_tested = not self.disturbance or self.disturbance.report()
        judged_enough = has_tested and self.counts["skipped"] < SKIPPED_SHARE_MAX * total
        return judged_enough and not self.counts["differ"] + self.counts["grow"] and share < OFFENDERS_SHARE_MAX


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--seed", type=int, default=0)
    add("--queries", type=int, default=5000)
    add("--query", type=int, nargs="+", metavar="NUMBER", help="run only these, and print their plans")
    add("--kind", nargs="+", choices=KINDS, metavar="KIND", help="run only these kinds")
    add("--rows", type=int, default=100_000, help="the size of the largest tables")
    add("--nodes", type=int, default=1, help="with more than one, each table is split into four shards")
    add("--examples", type=int, default=0, metavar="N", help="print plans for N findings of each verdict")
    add("--timeout", help="the statement timeout: 2s, or 60s with --parallel")
    add("--variants", type=int, default=1, metavar="N", help="run each query with N sets of constants")
    add("--results-only", action="store_true", help="do not compare rows read")
    add("--random-settings", action="store_true", help="draw enable_* for each query; compare only results")
    add("--edge-cases", action="store_true", help="generate harder semantics; compare only results")
    add("--print", action="store_true", help="only print the schema and the queries")
    settings.add_option(parser)
    parallel.add_option(parser)
    options = parser.parse_args()
    if min(options.rows, options.nodes, options.variants) < 1:
        parser.error("--rows, --nodes and --variants must be positive")
    options.results_only |= options.random_settings or options.edge_cases or options.parallel
    options.timeout = options.timeout or ("60s" if options.parallel else "2s")
    if options.parallel:
        options.nodes, options.set = parallel.NODES, [parallel.FORCE, *options.set]
    return options


def main() -> bool:
    options = parse_options()
    data, generator = Data(options.rows), EdgeCaseGenerator if options.edge_cases else ApplicationGenerator
    access = list(plan_applications.definitions(options.seed))
    drawn = (
        (n, [generator(data, options.seed, n, variant).query() for variant in range(options.variants)])
        for n in options.query or range(1, options.queries + 1)
    )
    queries = ((n, variants) for n, variants in drawn if not options.kind or variants[0].kind in options.kind)
    if options.print:
        print(*(f"{sql};" for sql in [*definitions(), *access]), sep="\n")
        for n, query in ((n, query) for n, variants in queries for query in variants):
            print(f"/* {n}{f' as {query.role}' if query.role else ''} */ {query.statement}")
        return True
    with Cluster(options.nodes, ["--memory=1GB"]) as nodes, control() as theirs:
        began, ours = time.monotonic(), Session(nodes.ports()[0])
        for sql in options.set:
            ours.require(sql)
        load(data, ours, theirs, split=options.nodes > 1)
        for sql in access:
            ours.require(sql)
            theirs.require(sql)
        print(
            f"seed {options.seed}, {options.rows} rows, loaded in {time.monotonic() - began:.0f} s",
            flush=True,
        )
        if not options.results_only and not ours.counts_rows("orders"):
            sys.exit('EXPLAIN (ANALYZE, FORMAT JSON) does not report "Rows Read". Use --results-only.')
        for session in ours, theirs:
            session.set("statement_timeout", options.timeout)
        run = Run(options, nodes, ours, theirs)
        if run.disturbance:
            run.disturbance.aim_at({table.name: data.boundaries(table, DISTURBED_SHARDS) for table in TABLES})
        try:
            with run.disturbance.of(nodes) if run.disturbance else contextlib.nullcontext():
                for number, variants in queries:
                    run.check(number, variants)
        finally:
            passed = run.report()
        return passed


if __name__ == "__main__":
    sys.exit(not main())
