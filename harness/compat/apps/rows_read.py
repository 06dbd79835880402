"""Compares the rows that the applications' statements read on grown tables with those of PostgreSQL 15.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.apps.rows_read [--examples N] [NAME..]

Each application runs once against PostgreSQL, and needs what run.py needs. Its statements and its database
are kept in CACHE/captures. Each distinct SELECT, UPDATE and DELETE then runs on both servers, and is rolled
back. Statements about the catalog are left out, and those that PostgreSQL now refuses are skipped.

The run fails if an error or a count of result rows differs, or if 1 % of the statements or more read more
than ten times PostgreSQL's rows plus 100. Values are not compared, as many depend on the time. EXPLAIN does
not show what functions and triggers read, so statements that are much slower are listed, but do not fail.
"""

import argparse
import collections
import pathlib
import re
import subprocess
import sys

from compat.sql.servers import POSTGRES
from harness.compat.apps.capture import captured, dump
from harness.compat.apps.grow import grow
from harness.compat.apps.run import NAMES
from harness.compat.sql import settings
from harness.compat.sql.measure import (
    OFFENDERS_SHARE_MAX,
    TIMED_OUT,
    ExplainError,
    Session,
    Statement,
    both,
    excessive,
)
from harness.namespaces import isolate

CATALOG = re.compile(r"\b(?:FROM|JOIN)\s+\"?(?:pg_|information_schema)", re.IGNORECASE)
SLOW_FACTOR, SLOW_SECONDS = 10, 0.01
VERDICTS = "pass", "skipped", "slow", "differ", "offend"


def address(session: Session) -> str:
    return f"postgresql://root@127.0.0.1:{session.port}/{session.database}"


def restore(session: Session, script: bytes) -> None:
    command = [f"{POSTGRES}/psql", "-Xq", "-v", "ON_ERROR_STOP=1", address(session)]
    subprocess.run(command, input=script, stdout=subprocess.DEVNULL, check=True)


def load(script: bytes, ours: Session, theirs: Session, rows: int) -> collections.Counter[str]:
    """Returns how many rows each table has gained."""
    restore(theirs, script)
    added = grow(address(theirs), rows)
    restore(ours, dump(theirs.port, theirs.database))
    theirs.require("VACUUM ANALYZE")
    ours.require("ANALYZE")
    return collections.Counter(added)


def judge(statement: Statement, ours: Session, theirs: Session, results_only: bool) -> tuple[str, str]:
    """Returns one of VERDICTS, and the reason."""
    if (want := theirs.run(statement)).state:
        return "skipped", f"{want.state} {want.message}"
    if (got := ours.run(statement)).state:
        return "offend" if got.state == TIMED_OUT else "differ", f"{got.state} {got.message}"
    if got.tag != want.tag:
        return "differ", f"{got.tag.decode()}; PostgreSQL answered {want.tag.decode()}"
    seconds_max = SLOW_FACTOR * theirs.seconds + SLOW_SECONDS
    if ours.seconds > seconds_max:
        ours.run(statement)  # The first run may have met cold caches.
    verdict = "slow" if ours.seconds > seconds_max else "pass"
    times = f"took {ours.seconds * 1000:.1f} ms; PostgreSQL took {theirs.seconds * 1000:.1f}"
    if not results_only:
        try:
            read, needed = ours.rows_read(statement), theirs.rows_read(statement)
        except ExplainError as error:
            return "offend" if error.state == TIMED_OUT else "differ", str(error)
        if excessive(read, needed):
            return "offend", f"read {read} rows; PostgreSQL read {needed}"
    return verdict, times


def check(name: str, options: argparse.Namespace) -> collections.Counter[str]:
    script, statements = captured(name, options.cache.resolve())
    counts: collections.Counter[str] = collections.Counter()
    examples = options.examples
    with both(options.nodes) as (ours, theirs):
        for sql in options.set:
            ours.require(sql)
        added = load(script, ours, theirs, options.rows)
        largest = ", ".join(f"{table} {rows}" for table, rows in added.most_common(4))
        print(f"{name}: added {added.total()} rows to {len(added)} tables ({largest})", flush=True)
        if not options.results_only and not ours.counts_rows(added.most_common(1)[0][0]):
            sys.exit('EXPLAIN (ANALYZE, FORMAT JSON) does not report "Rows Read". Use --results-only.')
        for session in ours, theirs:
            session.set("statement_timeout", options.timeout)
            session.set("default_transaction_isolation", "read committed")
        for number, statement in enumerate(statements, 1):
            if CATALOG.search(statement.sql) or (options.statement and number not in options.statement):
                continue
            verdict, reason = judge(statement, ours, theirs, options.results_only)
            counts[verdict] += 1
            if options.statement or verdict not in ("pass", "skipped"):
                print(f"{name} {number} ({verdict}): {reason}")
                if options.statement or (examples := examples - 1) >= 0:
                    print(f"  {statement}", ours.plan(statement), theirs.plan(statement), "", sep="\n")
                else:
                    print(f"  {statement!s:.160}")
            elif verdict == "skipped" and options.skipped:
                print(f"{name} {number} (skipped): {reason}\n  {statement!s:.160}")
    print(f"{name}: {summary(counts)}", flush=True)
    return counts


def summary(counts: collections.Counter[str]) -> str:
    return f"{counts.total()} statements, " + ", ".join(
        f"{counts[verdict]} {verdict}" for verdict in VERDICTS
    )


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", default=NAMES, help=", ".join(NAMES))
    add("--cache", type=pathlib.Path, default=pathlib.Path.home() / ".cache/isochrone-apps")
    add("--rows", type=int, default=20_000, help="how many rows the main tables gain")
    add("--nodes", type=int, default=1)
    add("--examples", type=int, default=0, metavar="N", help="print plans for N findings of each application")
    add("--statement", type=int, nargs="+", metavar="NUMBER", help="run only these, and print their plans")
    add("--skipped", action="store_true", help="list the statements that PostgreSQL refuses")
    add("--timeout", default="5s", help="the statement timeout")
    add("--results-only", action="store_true", help="do not compare rows read")
    settings.add_option(parser)
    options = parser.parse_args()
    if unknown := set(options.names) - set(NAMES):
        parser.error(f"no such application: {', '.join(sorted(unknown))}")
    # A capture may have to install its application.
    for name in options.names:
        captured(name, options.cache.resolve())
    isolate()
    counts: collections.Counter[str] = collections.Counter()
    for name in options.names:
        counts += check(name, options)
    print(f"all: {summary(counts)}")
    judged = counts.total() - counts["skipped"]
    return not counts["differ"] and counts["offend"] < OFFENDERS_SHARE_MAX * judged


if __name__ == "__main__":
    sys.exit(not main())
