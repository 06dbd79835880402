"""Searches a table by text, trigram and range on Isochrone and on PostgreSQL 15, in turns.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.bench.searches [--rows 1000000] [--nodes 3] [--plans]

Each search is a prepared statement. Those of the table `item` match ten rows. Those of `note`, which has a
fifth as many rows, count, rank or page through many matches. A time is the median that one client sees.
The program fails if a result differs, or if Isochrone reads 1,000 rows of `item` for a search.
Needs PostgreSQL's server and psycopg 3.
"""

import argparse
import itertools
import random
import re
import statistics
import string
import sys

from compat.sql.servers import difference
from harness.compat.sql.measure import Session, Statement, both

MATCHES = 10
ROWS_READ_MAX = 1000
BATCH_ROWS = 10_000
RUNS = 51
ITEMS_PER_NOTE = 5
NOTE_WORDS = 30
VOCABULARY = 20_000

# The ten rows of a group lie far apart. They share a word, a code, a moment and a network.
ROWS = """INSERT INTO item SELECT g,
    to_tsvector('simple', 'common kind' || g % 7 || ' word' || n || 'x'),
    'item ' || left(md5(n::text), 10),
    tsrange(at - interval '1 second' * (g % 997), at + interval '1 second' * (1 + g % 1499)),
    set_masklen('10.0.0.0'::inet + 256 * n, 24 + g % 9)
FROM (SELECT g, g % {groups} AS n, timestamp '2020-01-01' + interval '1 hour' * (g % {groups}) AS at
    FROM generate_series({first}, {last}) g) s"""
INDEXES = (
    "item USING gin (words)",
    "item USING gin (name gin_trgm_ops)",
    "item USING gist (during)",
    "item USING gist (net inet_ops)",
    "note USING gin (words)",
    "note USING gin (to_tsvector('english', body))",
    "note USING gin (title gin_trgm_ops)",
)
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
QUERY = "websearch_to_tsquery('english', $1)"
BODY = "to_tsvector('english', body)"
# {n} is the word of rank n. Word 10 is in a quarter of the notes, and word 100 in 3 %.
NOTE_SEARCHES = {
    "count of a frequent word": (f"count(*) FROM note WHERE words @@ {QUERY}", "{10}"),
    "count of three frequent words": (f"count(*) FROM note WHERE words @@ {QUERY}", "{5} {10} {20}"),
    "best 10 by rank": (
        f"id, title FROM note WHERE words @@ {QUERY} ORDER BY ts_rank(words, {QUERY}) DESC, id LIMIT 10",
        "{100} or {200}",
    ),
    "best 10 with headlines": (
        (
            f"id, ts_headline('english', body, q) FROM note, {QUERY} q WHERE words @@ q"
            " ORDER BY ts_rank_cd(words, q) DESC, id LIMIT 10"
        ),
        "{10} {20}",
    ),
    "index of an expression": (f"title FROM note WHERE {BODY} @@ {QUERY} ORDER BY title LIMIT 10", "{100}"),
    "newest 10, frequent word": (f"title FROM note WHERE words @@ {QUERY} ORDER BY id DESC LIMIT 10", "{10}"),
    "newest 10, rare word": (f"title FROM note WHERE words @@ {QUERY} ORDER BY id DESC LIMIT 10", "{9000}"),
    "count by ILIKE": ("count(*) FROM note WHERE title ILIKE $1", "%{10}%"),
    "best 10 by similarity": (
        "id FROM note WHERE title % $1 ORDER BY similarity(title, $1) DESC, id LIMIT 10",
        "{30} {100}",
    ),
}


def vocabulary() -> list[str]:
    draw = random.Random(1)
    return ["".join(draw.choices(string.ascii_lowercase, k=draw.randint(5, 9))) for _ in range(VOCABULARY)]


def load_notes(session: Session, rows: int) -> None:
    """The frequencies of the words follow Zipf's law."""
    session.require(
        "CREATE TABLE note (id int PRIMARY KEY, title text, body text,"
        f" words tsvector GENERATED ALWAYS AS ({BODY}) STORED)"
    )
    draw, words = random.Random(2), vocabulary()
    weights = list(itertools.accumulate(1 / rank for rank in range(1, VOCABULARY + 1)))
    notes = (draw.choices(words, cum_weights=weights, k=NOTE_WORDS) for _ in range(rows))
    lines = (f"{n}\t{' '.join(note[:3])}\t{' '.join(note)}\n" for n, note in enumerate(notes))
    while batch := "".join(itertools.islice(lines, BATCH_ROWS)):
        session.copy("note", batch.encode())


def statements() -> dict[str, Statement]:
    words = vocabulary()
    items = {name: (f"id FROM item WHERE {where}", value) for name, (where, value) in SEARCHES.items()}
    return {
        name: Statement(f"SELECT {sql}", (value.format(*words).encode(),))
        for name, (sql, value) in (items | NOTE_SEARCHES).items()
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
    load_notes(session, rows // ITEMS_PER_NOTE)
    for index in INDEXES:
        session.require(f"CREATE INDEX ON {index}")
        print(f"{session.name} indexed {index} in {session.seconds:.2f} s", flush=True)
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
    return name in NOTE_SEARCHES or (len(answer.rows) >= MATCHES and rows < ROWS_READ_MAX)


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rows", type=int, default=1_000_000, help="a multiple of 10, from 1,000")
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--plans", action="store_true", help="print both plans of each search")
    options, passed = parser.parse_args(), True
    with both(options.nodes) as (ours, theirs):
        for session in ours, theirs:
            load(session, options.rows)
        print("| Search | Results | Entries read | Rows read | Isochrone, ms | PostgreSQL, ms |")
        print("|---|---|---|---|---|---|")
        for name, search in statements().items():
            passed &= measure(name, search, ours, theirs)
            if options.plans:
                print(ours.plan(search), theirs.plan(search), sep="\n")
    return passed


if __name__ == "__main__":
    sys.exit(not main())
