#!/usr/bin/env python3
"""What spreading data costs, and what more nodes gain.

    cargo build --release && sudo bench/scaling.py
    bench/scaling.py capped --runs 1 --seconds 5 --warm-up 10 --sizes 1 3     a quick look

The parts one-shard, by-size and split-at run workloads of `headline.py` on three nodes, against PostgreSQL
with two synchronous standbys. They differ in what splits the tables: nothing, a `range_max_bytes` of 8 MiB,
or SPLIT AT. Only by-size also runs sysbench and TPC-C.

The part capped gives each node the same share of a core, and needs root. Tenants and clients grow with the
nodes, each client uses any tenant, and only size splits the tables. A transaction reads two tables or writes
them and an index, within one tenant. In the unaligned one each table has another tenant, so that no placement
can keep it together. Each workload first runs for --warm-up seconds, in which placement may follow it. A
ratio is to the next smaller cluster, and the busiest node's processor time is a multiple of the mean.

Costs are per transaction, over all servers. Needs PostgreSQL 15's server, pgbench and sysbench.
"""

import argparse
import contextlib
import statistics
import tempfile
from pathlib import Path

import headline
from cgroups import cgroups, confine, own_cgroup
from headline import Benchmark, Run, drive, require
from systems import System, isochrone

RANGE_BYTES = 8 << 20
PERIOD_US = 20_000
# For each node of a capped cluster. Its tenants fill about four ranges.
TENANTS, CLIENTS = 8, 4
ACCOUNTS_PER_TENANT, TENANT_RANGE_BYTES = 2_000, 1 << 20
COLUMNS = "Workload|Nodes|Per second|Ratio|Busiest node|CPU, µs|Log entries|Messages"

SCHEMA = """
    CREATE TABLE accounts (tenant int, id int, balance bigint, note text, PRIMARY KEY (tenant, id));
    CREATE TABLE ledger (tenant int, id uuid, account int, amount int, PRIMARY KEY (tenant, id));
    CREATE INDEX ON ledger (tenant, account)"""
DRAW = f"""
    \\set tenant random(1, :tenants)
    \\set other random(1, :tenants)
    \\set account random(1, {ACCOUNTS_PER_TENANT})
"""
WRITE = """
    BEGIN ISOLATION LEVEL READ COMMITTED;
    UPDATE accounts SET balance = balance + 1 WHERE tenant = :tenant AND id = :account;
    INSERT INTO ledger VALUES (:{}, gen_random_uuid(), :account, 1);
    COMMIT;
""".format
READ = """
    BEGIN ISOLATION LEVEL REPEATABLE READ;
    SELECT balance FROM accounts WHERE tenant = :tenant AND id = :account;
    SELECT sum(amount) FROM ledger WHERE tenant = :tenant AND account = :account;
    COMMIT;
"""
WORKLOADS = {
    "writes in a tenant": WRITE("tenant"),
    "reads in a tenant": READ,
    "unaligned writes": WRITE("other"),
}


def against_postgres(layout: str, options: argparse.Namespace) -> None:
    print(f"\nThe layout {layout}:\n")
    headline.print_heading(headline.COLUMNS)
    with contextlib.ExitStack() as stack:
        benchmark = headline.start(stack, options, 3)
        benchmark.warm_up_runs = 0 if layout == "one-shard" else options.warm_up // options.seconds
        for system in benchmark.systems[1:]:
            system.is_split_by_hand = layout == "split-at"
            if layout == "by-size":
                system.sql(f"SET CLUSTER SETTING range_max_bytes = {RANGE_BYTES}")
        parts = [Benchmark.pgbench, Benchmark.sysbench, Benchmark.tpcc]
        for part in parts if layout == "by-size" else parts[:1]:
            part(benchmark)


def load_tenants(system: System, tenants: int) -> None:
    system.sql(f"SET CLUSTER SETTING range_max_bytes = {TENANT_RANGE_BYTES}")
    system.sql(SCHEMA)
    for tenant in range(1, tenants + 1):
        ids = f"FROM generate_series(1, {ACCOUNTS_PER_TENANT}) id"
        system.sql(f"INSERT INTO accounts SELECT {tenant}, id, 0, md5(id::text) {ids}")
        system.sql(f"INSERT INTO ledger SELECT {tenant}, gen_random_uuid(), id, 0 {ids}")
    system.sql("ANALYZE")
    system.settle()


def measure(system: System, script: str, options: argparse.Namespace) -> list[tuple[Run, float]]:
    """The warm-up and then the runs, each with the load of its busiest node."""
    with tempfile.NamedTemporaryFile("w") as file:
        print(DRAW, script, file=file, flush=True)
        command = f"pgbench -n -Mprepared -c{CLIENTS} -Dtenants={TENANTS * len(system.pids)} --max-tries=0"

        def run_for(seconds: int) -> tuple[Run, float]:
            before = system.processor_times()
            run = drive(
                system,
                lambda _, port: [*command.split(), f"-T{seconds}", f"-f{file.name}", system.address(port)],
            )
            used = [now - then for now, then in zip(system.processor_times(), before)]
            return run, max(used) / statistics.mean(used)

        return [run_for(seconds) for seconds in [options.warm_up, *[options.seconds] * options.runs]]


def capped(options: argparse.Namespace) -> None:
    print(f"\nNodes that are capped at {options.share:.0%} of a core:\n")
    headline.print_heading(COLUMNS)
    quota = int(options.share * PERIOD_US)
    limits = {"cpu.max": f"{quota} {PERIOD_US}", "cpu.cfs_period_us": PERIOD_US, "cpu.cfs_quota_us": quota}
    smaller: dict[str, float] = {}
    for size in options.sizes:
        with (
            cgroups(options.cgroup or own_cgroup("cpu"), size, limits) as groups,
            isochrone("Isochrone", options.binary.resolve(), size) as system,
        ):
            load_tenants(system, TENANTS * size)
            confine(system, groups)
            written = 0
            for name, script in WORKLOADS.items():
                runs = measure(system, script, options)
                written += sum(run.transactions for run, _ in runs if script != READ)
                run, busiest = sorted(runs[1:], key=lambda each: each[0].rate)[options.runs // 2]
                cpu, entries, messages = (
                    run.costs[cost] / run.transactions for cost in ("cpu_us", "entries", "messages")
                )
                ratio = f"{run.rate / smaller[name]:.2f}" if name in smaller else ""
                costs = f"{busiest:.2f} | {cpu:.0f} | {entries:.2f} | {messages:.1f}"
                print(f"| {name} | {size} | {run.rate:.0f} | {ratio} | {costs} |", flush=True)
                smaller[name] = run.rate
            require(system, f"sum(balance) = {written} FROM accounts")
            require(system, f"sum(amount) = {written} FROM ledger")


def main() -> None:
    parts = ["one-shard", "by-size", "split-at", "capped"]
    parser = headline.argument_parser(__doc__, parts)
    parser.add_argument("--sizes", type=int, nargs="+", default=[1, 3, 9], help="of the capped clusters")
    parser.add_argument("--share", type=float, default=0.15, help="of a core, for each capped node")
    parser.add_argument("--warm-up", type=int, default=120, help="seconds before each workload on split tables")
    parser.add_argument("--cgroup", type=Path, help="the parent of the nodes' cgroups; by default, this one")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(parts):
        parser.error(f"there is no part named {unknown.pop()}")
    if min(*options.sizes, options.warm_up, options.runs) < 1 or options.share < 0.05:
        parser.error("sizes, runs and the warm-up must be positive, and the share at least 0.05")
    for part in options.parts:
        if part == "capped":
            capped(options)
        else:
            against_postgres(part, options)


if __name__ == "__main__":
    main()
