#!/usr/bin/env python3
"""Runs random queries of the kind that ORMs write, and compares results and rows read with PostgreSQL 15.

    ISOCHRONE_BIN=target/release/isochrone compat/sql/plans.py [--examples 10]
    compat/sql/plans.py --rows 500 --edge-cases --random-settings --variants 3     looks for wrong answers

The run fails if a result differs, or if 1 % of the queries or more are offenders. An offender reads more than
ten times PostgreSQL's rows plus 100, or times out where PostgreSQL does not. To replay a query, add
--query NUMBER to the same options.
"""

import argparse
import collections
import dataclasses
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import settings
from measure import (
    EXCESS_ROWS,
    OFFENDERS_SHARE_MAX,
    TIMED_OUT,
    ExplainError,
    Session,
    both,
    excessive,
)
from plan_edge_cases import EdgeCaseGenerator
from plan_queries import Generator, Query
from plan_schema import TABLES, Data, definitions
from servers import Answer, difference

SKIPPED_SHARE_MAX = 0.02  # A run that cannot judge this many queries fails.
SCANS = "seqscan", "indexscan", "indexonlyscan", "bitmapscan"
METHODS = "nestloop", "hashjoin", "mergejoin", "hashagg", "sort", "incremental_sort", "material", "memoize"


@dataclasses.dataclass
class Finding:
    verdict: str  # "differ", "offend" or "skipped"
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


def determined(answer: Answer, query: Query) -> Answer:
    if query.compared_columns is None:
        return answer
    return answer._replace(rows=[row[: query.compared_columns] for row in answer.rows])


class Run:
    def __init__(self, options: argparse.Namespace, ours: Session, theirs: Session) -> None:
        self.options, self.ours, self.theirs = options, ours, theirs
        self.counts: collections.Counter[str] = collections.Counter()
        self.kinds: collections.Counter[str] = collections.Counter()
        self.offenders: dict[str, list[int]] = collections.defaultdict(list)
        self.seconds = {ours.name: 0.0, theirs.name: 0.0}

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
        answer = session.run(query.statement)
        self.seconds[session.name] += session.seconds
        return determined(answer, query)

    def judge(self, query: Query) -> Finding | None:
        want = self.answer(self.theirs, query)
        if want.state:
            return Finding("skipped", f"PostgreSQL: {want.state} {want.message}", finished=False)
        got = self.answer(self.ours, query)
        self.counts["with rows"] += bool(want.rows)
        if got.state == TIMED_OUT:
            reason = f"timed out; PostgreSQL took {self.theirs.seconds * 1000:.0f} ms"
            return Finding("skipped" if self.options.results_only else "offend", reason, finished=False)
        if reason := difference(want, got, query.ordered):
            return Finding("differ", reason)
        if self.options.results_only:
            return None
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
        # Plans are printed afterwards, so that the variants run one after another in a replay too.
        for query, found in [(query, self.judge(query)) for query in variants]:
            finding = found or Finding("pass", "passes")
            self.kinds[query.kind] += 1
            self.counts[finding.verdict] += 1
            if finding.verdict == "offend":
                self.offenders[query.kind].append(number)
            example = self.options.query or (found and self.counts[found.verdict] <= self.options.examples)
            if example or finding.verdict in ("differ", "skipped"):
                print(f"query {number} ({query.kind}, {finding.verdict}): {finding.reason:.600}", flush=True)
            if example or finding.verdict == "differ":
                print(f"  {disabled}{query.statement}")
            if example:
                print(self.ours.plan(query.statement, finding.finished))
                print(self.theirs.plan(query.statement), end="\n\n", flush=True)

    def report(self) -> bool:
        total = self.kinds.total()
        for kind, numbers in sorted(self.offenders.items(), key=lambda item: -len(item[1])):
            print(f"{kind}: {len(numbers)} of {self.kinds[kind]} offend, such as", *numbers[:15])
        print("time in queries:", ", ".join(f"{name} {took:.1f} s" for name, took in self.seconds.items()))
        share = self.counts["offend"] / max(1, total - self.counts["skipped"])
        counts = ", ".join(f"{self.counts[what]} {what}" for what in ("with rows", "skipped", "differ"))
        offenders = "" if self.options.results_only else f", {self.counts['offend']} offend ({share:.2%})"
        print(f"plans: {total} queries, {counts}{offenders}")
        judged_enough = self.counts["skipped"] < SKIPPED_SHARE_MAX * total
        return judged_enough and not self.counts["differ"] and share < OFFENDERS_SHARE_MAX


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--seed", type=int, default=0)
    add("--queries", type=int, default=5000)
    add("--query", type=int, nargs="+", metavar="NUMBER", help="run only these, and print their plans")
    add("--kind", nargs="+", choices=EdgeCaseGenerator.kinds, metavar="KIND", help="run only these kinds")
    add("--rows", type=int, default=100_000, help="the size of the largest tables")
    add("--nodes", type=int, default=1, help="with more than one, each table is split into four shards")
    add("--examples", type=int, default=0, metavar="N", help="print plans for N findings of each verdict")
    add("--timeout", default="2s", help="the statement timeout")
    add("--variants", type=int, default=1, metavar="N", help="run each query with N sets of constants")
    add("--results-only", action="store_true", help="do not compare rows read")
    add("--random-settings", action="store_true", help="draw enable_* for each query; compare only results")
    add("--edge-cases", action="store_true", help="generate harder semantics; compare only results")
    add("--print", action="store_true", help="only print the schema and the queries")
    settings.add_option(parser)
    options = parser.parse_args()
    if min(options.rows, options.nodes, options.variants) < 1:
        parser.error("--rows, --nodes and --variants must be positive")
    options.results_only |= options.random_settings or options.edge_cases
    return options


def main() -> bool:
    options = parse_options()
    data, generator = Data(options.rows), EdgeCaseGenerator if options.edge_cases else Generator
    drawn = (
        (n, [generator(data, options.seed, n, variant).query() for variant in range(options.variants)])
        for n in options.query or range(1, options.queries + 1)
    )
    queries = ((n, variants) for n, variants in drawn if not options.kind or variants[0].kind in options.kind)
    if options.print:
        print(*(f"{sql};" for sql in definitions()), sep="\n")
        print(*(f"/* {n} */ {query.statement}" for n, variants in queries for query in variants), sep="\n")
        return True
    with both(options.nodes) as (ours, theirs):
        began = time.monotonic()
        for sql in options.set:
            ours.require(sql)
        load(data, ours, theirs, split=options.nodes > 1)
        print(
            f"seed {options.seed}, {options.rows} rows, loaded in {time.monotonic() - began:.0f} s",
            flush=True,
        )
        if not options.results_only and not ours.counts_rows("orders"):
            sys.exit('EXPLAIN (ANALYZE, FORMAT JSON) does not report "Rows Read". Use --results-only.')
        for session in ours, theirs:
            session.set("statement_timeout", options.timeout)
        run = Run(options, ours, theirs)
        try:
            for number, variants in queries:
                run.check(number, variants)
        finally:
            passed = run.report()
        return passed


if __name__ == "__main__":
    sys.exit(not main())
