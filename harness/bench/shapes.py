"""Times the everyday statements of shapes.sql on Isochrone and on PostgreSQL 15, in turns.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.bench.shapes [--only PATTERN] [--plans]

A time is the median that one client sees, after a run that warms up. Writes are rolled back, and their time
includes neither BEGIN nor ROLLBACK. The program fails if a result differs or a statement times out.
Needs PostgreSQL's server and psycopg 3.
"""

import argparse
import dataclasses
import datetime
import functools
import hashlib
import pathlib
import random
import re
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from compat.sql.servers import difference
from harness.compat.sql import settings
from harness.compat.sql.measure import TIMED_OUT, ExplainError, Session, Statement, both

HERE = pathlib.Path(__file__).resolve().parent
VARIABLE = re.compile(r"(?<!:)([:$])([a-z_]+\d?)")
BATCH_ROWS = 10_000
RUNS_MIN = 3
SHAPE_SECONDS_MAX = 0.5  # After this long a shape stops at RUNS_MIN runs.
SLOW_SECONDS = 1  # A statement that takes longer is not timed again.
RATIO_AIM = 3
Sizes = dict[str, int]


@dataclasses.dataclass
class Timing:
    ours_seconds: float
    theirs_seconds: float
    failure: str | None
    last: Statement


def load(session: Session, sizes: Sizes) -> None:
    script = re.sub(r"(?m)^--.*\n", "", (HERE / "shapes_schema.sql").read_text())
    for sql in VARIABLE.sub(r"{\2}", script).split(";\n")[:-1]:
        for first in range(1, sizes["sales"] + 1, BATCH_ROWS) if "{first}" in sql else [1]:
            session.require(
                sql.format(first=first, last=min(first + BATCH_ROWS - 1, sizes["sales"]), **sizes)
            )
    session.require("VACUUM")
    session.require("ANALYZE")


def split(session: Session, sizes: Sizes) -> None:
    for table, size in ("sale", "sales"), ("item", "sales"), ("buyer", "buyers"), ("product", "products"):
        keys = ", ".join(f"({sizes[size] * n // 4})" for n in (1, 2, 3))
        session.require(f"ALTER TABLE {table} SPLIT AT VALUES {keys}")


def draw(kind: str, rng: random.Random, sizes: Sizes) -> object:
    buyer = rng.randint(1, sizes["buyers"])
    sales = range(3, sizes["sales"], 3)  # These have items.
    batch = ", ".join(map(str, rng.sample(sales, 20)))
    start = datetime.datetime(2025, 1, 1, tzinfo=datetime.UTC)
    return {
        "sale": rng.choice(sales),
        "sale_list": batch,
        "sale_array": "{" + batch + "}",
        "time": start + datetime.timedelta(minutes=rng.randrange(len(sales))),
        "total": rng.randrange(sizes["buyers"]),
        "buyer": buyer,
        "referrer": buyer // 4,
        "email": f"Buyer{buyer}@example.org",
        "token": hashlib.md5(str(buyer).encode()).hexdigest(),
        "prefix": f"{rng.getrandbits(12):03x}%",
        "product": rng.randint(1, sizes["products"]),
        "limit": 20,
        "offset": 20 * rng.randrange(10),
        "common": "paid",
        "rare": "disputed",
        "null": None,
    }[kind]


def instantiate(shape: str, rng: random.Random, sizes: Sizes) -> Statement:
    value = functools.cache(lambda name: draw(name.rstrip("0123456789"), rng, sizes))
    bound: dict[str, int] = {}

    def replace(match: re.Match[str]) -> str:
        mark, name = match.groups()
        if mark == "$":
            return f"${bound.setdefault(name, len(bound) + 1)}"
        bare = isinstance(value(name), int) or name.endswith("_list")
        return str(value(name)) if bare else f"'{value(name)}'"

    sql = VARIABLE.sub(replace, shape)
    values = tuple(None if value(name) is None else str(value(name)).encode() for name in bound)
    return Statement(sql, values, writes=bool(re.search("INSERT|UPDATE|DELETE", sql)))


def is_ordered(sql: str) -> bool:
    """Whether the outermost query has an ORDER BY."""
    before, found, _ = sql.rpartition("ORDER BY")
    return bool(found) and before.count("(") == before.count(")")


def time_shape(shape: str, ours: Session, theirs: Session, sizes: Sizes, runs: int) -> Timing:
    rng, samples = random.Random(shape), []
    deadline = time.monotonic() + SHAPE_SECONDS_MAX
    for run in range(runs + 1):
        statement = instantiate(shape, rng, sizes)
        answers = {session: session.run(statement) for session in ((ours, theirs), (theirs, ours))[run % 2]}
        samples.append((ours.seconds, theirs.seconds))
        failure = difference(answers[theirs], answers[ours], is_ordered(shape))
        if answers[theirs].state:
            failure = f"PostgreSQL: {answers[theirs].message}"
        elif answers[ours].state == TIMED_OUT:
            failure = "timed out, so the ratio is a lower bound"
        if failure or (run and min(took for took, _ in samples) > SLOW_SECONDS):
            samples = samples[-1:]
            break
        if run >= RUNS_MIN and time.monotonic() > deadline:
            break
    ours_seconds, theirs_seconds = map(statistics.median, zip(*(samples[1:] or samples), strict=True))
    return Timing(ours_seconds, theirs_seconds, failure, statement)


def rows_read(session: Session, timing: Timing) -> str:
    """An EXPLAIN that fails becomes the failure of the shape."""
    try:
        return "-" if timing.failure else str(session.rows_read(timing.last))
    except ExplainError as error:
        timing.failure = f"{session.name}: {error}"
        return "-"


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--only", default="", metavar="PATTERN", help="a regular expression to search for in the names")
    add(
        "--nodes", type=int, default=1, help="with more than one, the large tables are split into four shards"
    )
    add("--rows", type=int, default=300_000, help="the size of the largest table")
    add("--runs", type=int, default=31, help="how often a fast statement is timed")
    add("--timeout", default="3s", help="the statement timeout")
    add("--plans", type=float, nargs="?", const=0, metavar="RATIO", help="print plans, or those above RATIO")
    settings.add_option(parser)
    options = parser.parse_args()
    if options.rows < 1000 or min(options.runs, options.nodes) < 1:
        parser.error("--rows must be at least 1000, and --runs and --nodes must be positive")
    return options


def main() -> bool:
    options = parse_options()
    listed = re.findall(r"-- shape: (\w+)\n([^;]+);", (HERE / "shapes.sql").read_text())
    if not (shapes := {name: sql for name, sql in listed if re.search(options.only, name)}):
        sys.exit(f"No shape matches {options.only}.")
    rows, ratios, failures = options.rows, {}, 0
    # With a round number of buyers, all sales of a buyer would have items, or none.
    sizes = {"sales": rows, "buyers": rows // 10 + 1, "products": rows // 30, "jobs": rows // 10}
    with both(options.nodes) as (ours, theirs):
        began = time.monotonic()
        for sql in options.set:
            ours.require(sql)
        with ThreadPoolExecutor() as loaders:
            list(loaders.map(lambda session: load(session, sizes), (ours, theirs)))
        if options.nodes > 1:
            split(ours, sizes)
        for session in ours, theirs:
            session.set("statement_timeout", options.timeout)
        counts_rows = ours.counts_rows("sale")
        print(f"{rows} rows, loaded in {time.monotonic() - began:.0f} s")
        print(f"{'shape':24}{'ms':>10}{'PostgreSQL':>12}{'ratio':>10}{'rows read':>11}{'PostgreSQL':>12}")
        for name, shape in shapes.items():
            timing = time_shape(shape, ours, theirs, sizes, options.runs)
            ratios[name] = timing.ours_seconds / timing.theirs_seconds
            times = f"{timing.ours_seconds * 1000:10.3f}{timing.theirs_seconds * 1000:12.3f}"
            read = f"{rows_read(ours, timing) if counts_rows else '-':>11}{rows_read(theirs, timing):>12}"
            print(f"{name:24}{times}{ratios[name]:10.2f}{read}", flush=True)
            if timing.failure:
                failures += 1
                print(f"  FAILED: {timing.failure:.400}\n  {timing.last}")
            if options.plans is not None and ratios[name] > options.plans:
                print(f"  {timing.last}", ours.plan(timing.last), theirs.plan(timing.last), "", sep="\n")
    worst, above = max(ratios, key=ratios.__getitem__), sum(ratio > RATIO_AIM for ratio in ratios.values())
    print(
        f"shapes: {len(ratios)} timed, {failures} failed, {above} above {RATIO_AIM} times PostgreSQL; "
        f"maximum {ratios[worst]:.2f} ({worst}), "
        f"geometric mean {statistics.geometric_mean(ratios.values()):.2f}"
    )
    return not failures


if __name__ == "__main__":
    sys.exit(not main())
