#!/usr/bin/env python3
"""Runs random statements on Isochrone and on a live PostgreSQL, and prints where the answers differ.

Each seed is a schema and 1,000 statements. Compared are SQLSTATE, tag, names and types of columns, and rows.
What either server refuses with 0A000 is counted apart. Where several constraints are violated, either may be named.
With --parallel, a transaction that writes may fail with 40001. It is then rolled back on both servers.
An unknown outcome (40003) ends its seed.
"""
import argparse, collections, contextlib, itertools, sys

from psycopg import pq

from generate import IDS, Generator
from servers import Client, difference, isochrone, postgres
from harness.compat.sql import parallel, settings
from harness.nodes import Cluster
from harness.postgres import VERSION

STATEMENTS_PER_SEED = 1000
SEEDS_PER_NODE = 50  # Shards do not merge, and idle ones cost time.
SEEDS_PER_DISTURBED_CLUSTER = 10
NO_INFINITE_INTERVALS = "cannot subtract infinite timestamps"  # PostgreSQL has them from version 17 on.
# Of the seeds from 10,000 to 11,049, these have one wrong answer of PostgreSQL 15 each.
# See docs/reference/compatibility.md.
MENDED_IN_18 = {10191, 10254, 10293, 10367, 10564, 10651, 10746, 10790, 10796, 10926}  # outer joins, ROLLUP and CUBE
POSTGRES_IS_WRONG = (set() if VERSION == "18" else MENDED_IN_18) | {
    10255, 10629, 10639, 10661, 10733, 10806, 10842,  # EXCLUDE TIES
    10636,  # WITH TIES
}


def script(seed):
    extensions = "CREATE EXTENSION IF NOT EXISTS pg_trgm; CREATE EXTENSION IF NOT EXISTS citext"
    yield f"{extensions}; CREATE SCHEMA s{seed}; SET search_path = s{seed}, public", False
    yield from itertools.islice(Generator(seed).statements(), STATEMENTS_PER_SEED - 1)


def is_in_block(client):
    return bool(client.connection) and client.connection.transaction_status != pq.TransactionStatus.IDLE


@contextlib.contextmanager
def disturbed_cluster(disturbance):
    with Cluster(parallel.NODES, ["--memory=1GB"]) as nodes, disturbance.of(nodes):
        yield nodes.port("sql", parallel.GATEWAY)


def run(seed, theirs, ours, counts, refused, disturbance):
    excused = seed in POSTGRES_IS_WRONG
    for number, (sql, ordered) in enumerate(script(seed), 1):
        got = disturbance.insist(lambda: ours.ask(sql)) if disturbance and not is_in_block(ours) else ours.ask(sql)
        if " SPLIT AT " in sql:
            assert got.state is None, got
            continue
        only_reads = sql.startswith("SELECT") and not is_in_block(theirs)
        if disturbance and only_reads and not got.state:
            disturbance.sample(lambda explain: ours.ask(explain + sql))
        lost_leader = disturbance and not only_reads and got.state in (parallel.ABORTED, parallel.UNKNOWN_OUTCOME)
        want = got if got.state == "0A000" or lost_leader else theirs.ask(sql)
        reads = sql.startswith(("SELECT", "WITH"))
        counts["statements"] += 1
        lacks_feature = want.state and want.message == NO_INFINITE_INTERVALS and not got.state
        if want.state == "0A000" or lacks_feature or lost_leader:
            refused[("Isochrone: " if want is got else "PostgreSQL: ") + want.message] += 1
            if want is not got and not reads or sql.startswith(("CREATE T", "CREATE D")):
                return
            if got.state == parallel.UNKNOWN_OUTCOME:
                return
        else:
            counts["with rows"] += bool(want.rows)
            counts["with errors"] += bool(want.state)
            why = difference(want, got, ordered) or want.types != got.types and f"types {got.types} | expected {want.types}"
            if not why or str(want.state)[:2] == str(got.state)[:2] == "23":
                continue
            counts["wrong in PostgreSQL" if excused else "differ"] += 1
            excused = False
            print(f"seed {seed}, statement {number}: {why}\n    {sql}", flush=True)
            if not reads:
                return  # The tables may differ from here on.
        for client in theirs, ours:
            client.ask("ROLLBACK")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=10, help="how many")
    parser.add_argument("--print", action="store_true", help="only print the statements of the first seed")
    settings.add_option(parser)
    parallel.add_option(parser)
    args = parser.parse_args()
    if args.print:
        return print(*(sql + ";" for sql, _ in script(args.seed)), sep="\n")
    counts = dict.fromkeys(["statements", "with rows", "with errors", "wrong in PostgreSQL", "differ"], 0)
    refused, seeds = collections.Counter(), range(args.seed, args.seed + args.seeds)
    disturbance = parallel.Disturbance(args.seed) if args.parallel else None
    batch = SEEDS_PER_DISTURBED_CLUSTER if disturbance else SEEDS_PER_NODE
    if disturbance:
        args.set[:0] = parallel.FORCE, "SET statement_timeout = '25s'"  # A statement may wait for elections.
    try:
        for first in range(0, len(seeds), batch):
            with postgres() as pg, disturbed_cluster(disturbance) if disturbance else isochrone() as iso:
                for seed in seeds[first:first + batch]:
                    if disturbance:
                        disturbance.aim_at({f"s{seed}.t{n}": range(2, IDS, 3) for n in range(3)})
                    theirs, ours = (Client(port, zone="America/New_York") for port in (pg, iso))
                    for sql in args.set:
                        if (answer := ours.ask(sql)).state:
                            sys.exit(f"{sql}: {answer.message}")
                    run(seed, theirs, ours, counts, refused, disturbance)
    except KeyboardInterrupt:
        pass
    for message, n in refused.most_common():
        print(f"{n} refused by {message}")
    print("fuzz:", *(f"{n} {what}," for what, n in counts.items()), refused.total(), "refused")
    has_tested = not disturbance or disturbance.report()
    return counts["differ"] > 0 or not has_tested


if __name__ == "__main__":
    sys.exit(main())
