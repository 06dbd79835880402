#!/usr/bin/env python3
"""Searches a table by text, trigram and range on Isochrone and on PostgreSQL 15, in turns.

    ISOCHRONE_BIN=target/release/isochrone bench/searches.py [--rows 1000000] [--nodes 3] [--plans]

Each search is a prepared statement that matches ten rows. A time is the median that one client sees. The
program fails if a result differs, or if Isochrone reads 1,000 rows of the table for a search.
Needs PostgreSQL's server and psycopg 3.
"""

import argparse
import pathlib
import re
import statistics
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "compat/sql"))
from measure import Session, Statement, both
from servers import difference

MATCHES = 10
ROWS_READ_MAX = 1000
BATCH_ROWS = 10_000
RUNS = 21

# The ten rows of a group lie far apart. They share a word, a code, a moment and a network.
ROWS = """INSERT INTO item SELECT g,
    to_tsvector('simple', 'common kind' || g % 7 || ' word' || n || 'x'),
    'item ' || left(md5(n::text), 10),
    tsrange(at - interval '1 second' * (g % 997), at + interval '1 second' * (1 + g % 1499)),
    set_masklen('10.0.0.0'::inet + 256 * n, 24 + g % 9)
FROM (SELECT g, g % {groups} AS n, timestamp '2020-01-01' + interval '1 hour' * (g % {groups}) AS at
    FROM generate_series({first}, {last}) g) s"""
INDEXES = ("gin (words)", "gin (name gin_trgm_ops)", "gist (during)", "gist (net inet_ops)")
# Each finds group 77.
SEARCHES = {
    "word": ("words @@ $1::tsquery", "word77x"),
    "rare and common word": ("words @@ $1::tsquery", "common & word77x"),
    "prefix": ("words @@ $1::tsquery", "word77x:*"),
    "phrase": ("words @@ $1::tsquery", "common <2> word77x"),
    "ILIKE": ("name ILIKE $1", "%28DD2C795%"),
    "regular expression": ("name ~ $1", "28dd2c7[89]55$"),
    "word similarity": ("$1 <% name", "28dd2c7955"),
    "range overlap": ("during && $1", "[2020-01-04 05:00,2020-01-04 05:01)"),
    "range contains": ("during @> $1::timestamp", "2020-01-04 05:00"),
    "network contains": ("net >>= $1", "10.0.77.0"),
}


def load(session: Session, rows: int) -> None:
    session.require("CREATE EXTENSION pg_trgm")
    session.require(
        "CREATE TABLE item (id int PRIMARY KEY, words tsvector, name text, during tsrange, net inet)"
    )
    for first in range(0, rows, BATCH_ROWS):
        session.require(
            ROWS.format(first=first, last=min(first + BATCH_ROWS, rows) - 1, groups=rows // MATCHES)
        )
    for index in INDEXES:
        session.require(f"CREATE INDEX ON item USING {index}")
        print(f"{session.name} built {index} in {session.seconds:.1f} s", flush=True)
    session.require("ANALYZE")


def measure(name: str, search: Statement, ours: Session, theirs: Session) -> bool:
    answer = ours.run(search)
    if reason := difference(theirs.run(search), answer, ordered=False):
        print(f"{name}: {reason}")
        return False
    times: dict[Session, list[float]] = {ours: [], theirs: []}
    for session in [ours, theirs] * RUNS:
        session.run(search)
        times[session].append(1000 * session.seconds)
    ours_ms, theirs_ms = map(statistics.median, times.values())
    read = re.search(r"(\d+) index entries, (\d+) rows", ours.plan(search))
    entries, rows = map(int, read.groups()) if read else (0, ours.rows_read(search))
    print(f"| {name} | {len(answer.rows)} | {entries} | {rows} | {ours_ms:.2f} | {theirs_ms:.2f} |")
    return len(answer.rows) >= MATCHES and rows < ROWS_READ_MAX


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rows", type=int, default=1_000_000, help="a multiple of 10, from 1,000")
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--plans", action="store_true", help="print both plans of each search")
    options, passed = parser.parse_args(), True
    with both(options.nodes) as (ours, theirs):
        for session in ours, theirs:
            load(session, options.rows)
        print("| Search | Matches | Entries read | Rows read | Isochrone, ms | PostgreSQL, ms |")
        print("|---|---|---|---|---|---|")
        for name, (condition, value) in SEARCHES.items():
            search = Statement(f"SELECT id FROM item WHERE {condition}", (value.encode(),))
            passed &= measure(name, search, ours, theirs)
            if options.plans:
                print(ours.plan(search), theirs.plan(search), sep="\n")
    return passed


if __name__ == "__main__":
    sys.exit(not main())
