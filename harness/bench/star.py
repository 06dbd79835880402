"""What more nodes gain for a report: a star join with aggregation on three and on nine capped nodes.

    cargo build --release && sudo python3 -m harness.bench.star
    sudo python3 -m harness.bench.star --rows 36000 --runs 1     a quick look

Both clusters get the same rows. The fact table has equal shards, of which each node leads equally many, and two
small dimension tables are joined to it. After the load, each node is capped at the same share of a core. The
query runs at node 1, with parallel workers and with `max_parallel_workers_per_gather = 0`. A wrong answer ends
the run.

A row has the median run. Its speed is to the next smaller cluster, and the busiest node's processor time is a
multiple of the mean. Needs root and psql.
"""

import argparse
import collections
import dataclasses
import re
import statistics
import sys
import time
from pathlib import Path

from harness.bench.cgroups import cgroups, confine, own_cgroup, processor_limits
from harness.bench.headline import print_heading
from harness.bench.systems import WAIT_SECONDS_MAX, System, isochrone
from harness.checks import require, until
from harness.nodes import BINARY
from harness.processes import run

STORES, REGIONS, PRODUCTS, CATEGORIES = 101, 5, 997, 8
INSERT_ROWS_MAX = 50_000
COLUMNS = "Plan|Nodes|Seconds|Speed|CPU, s|Busiest node"
PLANS = {
    "parallel": "RESET max_parallel_workers_per_gather",
    "serial": "SET max_parallel_workers_per_gather = 0",
}

SCHEMA = f"""
    CREATE TABLE stores (id int PRIMARY KEY, region text NOT NULL);
    CREATE TABLE products (id int PRIMARY KEY, category text NOT NULL, price int NOT NULL);
    CREATE TABLE sales (id int PRIMARY KEY, store int NOT NULL, product int NOT NULL, quantity int NOT NULL);
    INSERT INTO stores SELECT id, 'r' || id % {REGIONS} FROM generate_series(0, {STORES - 1}) id;
    INSERT INTO products SELECT id, 'c' || id % {CATEGORIES}, 1 + id % 50 FROM generate_series(0, {PRODUCTS - 1}) id"""
INSERT = f"INSERT INTO sales SELECT id, id % {STORES}, id % {PRODUCTS}, 1 + id % 7 FROM generate_series({{}}, {{}}) id"
QUERY = """
    SELECT region, category, count(*), sum(quantity * price)
    FROM sales JOIN stores ON stores.id = store JOIN products ON products.id = product
    GROUP BY region, category ORDER BY region, category"""


@dataclasses.dataclass(order=True)
class Run:
    seconds: float
    processor_us: list[int]  # Of each node.


def expected_answer(rows: int) -> list[str]:
    """The lines that psql prints for QUERY."""
    counts: collections.Counter[tuple[int, int]] = collections.Counter()
    sums = counts.copy()
    for sale in range(rows):
        product = sale % PRODUCTS
        group = sale % STORES % REGIONS, product % CATEGORIES
        counts[group] += 1
        sums[group] += (1 + sale % 7) * (1 + product % 50)
    return [f"r{group[0]}|c{group[1]}|{counts[group]}|{sums[group]}" for group in sorted(counts)]


def deal(replicas: dict[int, list[int]], shards_max: int) -> dict[int, int] | None:
    """A leader for each shard, among its replicas, so that no node has more than so many."""
    leaders: dict[int, int] = {}

    def place(shard: int, tried: set[int]) -> bool:
        for node in replicas[shard]:
            if node not in tried:
                tried.add(node)
                led = [other for other, leader in leaders.items() if leader == node]
                if len(led) < shards_max or any(place(other, tried) for other in led):
                    leaders[shard] = node
                    return True
        return False

    return leaders if all(place(shard, set()) for shard in replicas) else None


def spread_leaders(system: System) -> None:
    """Waits until the replicas of the fact table allow equally many leaders at each node, and places those."""

    def is_even() -> bool:
        query = "SELECT shard, coalesce(leader, 0), replicas FROM isochrone.shards WHERE start_key ~ '^/sales/primary/'"
        shards = [[*map(int, re.findall(r"\d+", line))] for line in system.sql(query).splitlines()]
        require("the fact table has no shards of its own", shards)
        shards_max = -(-len(shards) // len(system.pids))
        led = collections.Counter(leader for _, leader, *_ in shards)
        if not led[0] and max(led.values()) <= shards_max:
            return True
        present = {shard: leader for shard, leader, *_ in shards}
        choices = {shard: sorted(nodes, key=leader.__ne__) for shard, leader, *nodes in shards}
        for shard, node in (deal(choices, shards_max) or {}).items():
            if node != present[shard]:
                system.sql(f"ALTER SHARD {shard} TRANSFER LEADER TO {node}")
        return False

    until("the leaders are spread evenly", is_even, 1, WAIT_SECONDS_MAX)


def load(system: System, rows: int, shards: int) -> None:
    system.sql(SCHEMA)
    starts = [rows * n // shards for n in range(shards)]
    for start in starts:
        system.sql(f"ALTER TABLE sales SPLIT AT VALUES ({start})")
    spread_leaders(system)  # Replicas move fastest while they are empty.
    for start, end in zip(starts, [*starts[1:], rows]):
        for first in range(start, end, INSERT_ROWS_MAX):
            system.sql(INSERT.format(first, min(first + INSERT_ROWS_MAX, end) - 1))
    system.sql("ANALYZE")
    system.settle()


def measure(system: System, setting: str, expected: list[str]) -> Run:
    spread_leaders(system)
    before = system.processor_times()
    lines = run(*system.psql("-c", setting, "-c", r"\timing on", "-c", QUERY)).splitlines()
    used = [now - then for now, then in zip(system.processor_times(), before)]
    require("the answer is wrong", lines[:-1] == expected, lines)
    return Run(float(lines[-1].split()[1]) / 1000, used)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--binary", type=Path, default=BINARY)
    add("--rows", type=int, default=3_600_000, help="of the fact table")
    add("--shards", type=int, default=36, help="of the fact table; a multiple of each size")
    add("--sizes", type=int, nargs="+", default=[3, 9], help="of the clusters")
    add("--share", type=float, default=0.15, help="of a core, for each node")
    add("--runs", type=int, default=3, help="after one that warms the caches")
    add("--explain", action="store_true", help="also print EXPLAIN ANALYZE of the parallel plan")
    add("--cgroup", type=Path, help="the parent of the nodes' cgroups; by default, this one")
    options = parser.parse_args()
    if min(*options.sizes, options.shards, options.runs) < 1 or options.share < 0.05:
        parser.error("sizes, shards and runs must be positive, and the share at least 0.05")
    if options.rows < options.shards or any(options.shards % size for size in options.sizes):
        parser.error("the shards must be a multiple of each size, and have a row each")
    return options


def main() -> None:
    options = parse_options()
    expected, limits = expected_answer(options.rows), processor_limits(options.share)
    smaller: dict[str, float] = {}
    print(f"{options.rows} rows in {options.shards} shards, on nodes with {options.share:.0%} of a core:\n")
    print_heading(COLUMNS)
    for size in options.sizes:
        with (
            cgroups(options.cgroup or own_cgroup("cpu"), size, limits) as groups,
            isochrone("Isochrone", options.binary.resolve(), size) as system,
        ):
            began = time.monotonic()
            load(system, options.rows, options.shards)
            print(f"{size} nodes were loaded in {time.monotonic() - began:.0f} s", file=sys.stderr)
            confine(system, groups)
            for plan, setting in PLANS.items():
                _warm_up, *runs = (measure(system, setting, expected) for _ in range(1 + options.runs))
                median = sorted(runs)[options.runs // 2]
                used = median.processor_us
                speed = f"{smaller[plan] / median.seconds:.2f}" if plan in smaller else ""
                costs = f"{sum(used) / 1e6:.2f} | {max(used) / max(1, statistics.mean(used)):.2f}"
                print(f"| {plan} | {size} | {median.seconds:.3f} | {speed} | {costs} |", flush=True)
                smaller[plan] = median.seconds
            if options.explain:
                print(system.sql(f"EXPLAIN ANALYZE {QUERY}"), file=sys.stderr)


if __name__ == "__main__":
    main()
