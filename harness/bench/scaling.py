"""What spreading data costs, and what more nodes gain.

    cargo build --release && sudo python3 -m harness.bench.scaling
    python3 -m harness.bench.scaling capped --runs 1 --seconds 5 --warm-up 10 --sizes 1 3     a quick look

The parts one-shard, by-size and split-at run workloads of `headline.py` on three nodes, against PostgreSQL
with two synchronous standbys. They differ in what splits the tables: nothing, a `range_max_bytes` of 8 MiB,
or SPLIT AT. Only by-size also runs sysbench and TPC-C.

The part capped gives each node the same share of a core, and needs root. Tenants and clients grow with the
nodes, each client uses any tenant, and only size splits the tables. A transaction reads two tables or writes
them and an index, within one tenant. In the unaligned one each table has another tenant, so that no placement
can keep it together. A ratio is to the next smaller cluster, and the busiest node's processor time is a
multiple of the mean.

Each workload first runs until placement has rested for 20 s, or for --warm-up seconds.

The part hot writes within tenants on the largest capped cluster. First all tenants are equally busy, then the
first quarter has four fifths of the transactions, and then the last quarter. Each of these phases lasts for
--warm-up seconds, and a row shows how placement follows it in one run.

Costs are per transaction, over all servers. Needs PostgreSQL 15's server, pgbench and sysbench.
"""

import argparse
import contextlib
import statistics
import tempfile
from collections.abc import Iterator
from pathlib import Path

from harness.bench import headline
from harness.bench.cgroups import cgroups, confine, own_cgroup, processor_limits
from harness.bench.headline import Benchmark, Run, drive, require
from harness.bench.systems import System, isochrone

RANGE_BYTES = 8 << 20
# For each node of a capped cluster. Its tenants fill about four ranges.
TENANTS, CLIENTS = 8, 4
ACCOUNTS_PER_TENANT, TENANT_RANGE_BYTES = 2_000, 1 << 20
COLUMNS = "Workload|Nodes|Per second|Ratio|Busiest node|CPU, µs|Log entries|Messages"
HOT_COLUMNS = "Hot tenants|Second|Per second|Busiest node|Log entries|Splits, moves and merges|New leaders"

SCHEMA = """
    CREATE TABLE accounts (tenant int, id int, balance bigint, note text, PRIMARY KEY (tenant, id));
    CREATE TABLE ledger (tenant int, id uuid, account int, amount int, PRIMARY KEY (tenant, id));
    CREATE INDEX ON ledger (tenant, account)"""
DRAW = f"""
    \\set tenant random(1, :tenants)
    \\set other random(1, :tenants)
    \\set account random(1, {ACCOUNTS_PER_TENANT})
"""
HOT = "\\set tenant CASE WHEN random(1, 5) = 1 THEN :tenant ELSE {} END\n".format
PHASES = {
    "none": "",
    "the first quarter": HOT("random(1, :tenants / 4)"),
    "the last quarter": HOT(":tenants + 1 - random(1, :tenants / 4)"),
}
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
        benchmark.warm_up_runs = options.warm_up // options.seconds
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


@contextlib.contextmanager
def capped_cluster(binary: Path, size: int, options: argparse.Namespace) -> Iterator[System]:
    with (
        cgroups(options.cgroup or own_cgroup("cpu"), size, processor_limits(options.share)) as groups,
        isochrone("Isochrone", binary.resolve(), size) as system,
    ):
        load_tenants(system, TENANTS * size)
        confine(system, groups)
        yield system


def measure(system: System, script: str, seconds: int) -> tuple[Run, float]:
    """A run, and the load of its busiest node."""
    with tempfile.NamedTemporaryFile("w") as file:
        print(DRAW, script, file=file, flush=True)
        command = f"pgbench -n -Mprepared -c{CLIENTS} -Dtenants={TENANTS * len(system.pids)} --max-tries=0"
        before = system.processor_times()
        run = drive(
            system, lambda _, port: [*command.split(), f"-T{seconds}", f"-f{file.name}", system.address(port)]
        )
        used = [now - then for now, then in zip(system.processor_times(), before)]
        return run, max(used) / statistics.mean(used)


def warm_up(system: System, script: str, options: argparse.Namespace) -> list[Run]:
    seconds = options.seconds
    return headline.warm_up(lambda: measure(system, script, seconds)[0], seconds, options.warm_up // seconds)


def require_writes(system: System, written: int) -> None:
    require(system, f"sum(balance) = {written} FROM accounts")
    require(system, f"sum(amount) = {written} FROM ledger")


def capped(binary: Path, options: argparse.Namespace) -> None:
    print(f"\nNodes of {binary} that are capped at {options.share:.0%} of a core:\n")
    headline.print_heading(COLUMNS)
    smaller: dict[str, float] = {}
    for size in options.sizes:
        with capped_cluster(binary, size, options) as system:
            written = 0
            for name, script in WORKLOADS.items():
                early = warm_up(system, script, options)
                runs = [measure(system, script, options.seconds) for _ in range(options.runs)]
                if script != READ:
                    written += sum(run.transactions for run in [*early, *(run for run, _ in runs)])
                run, busiest = sorted(runs, key=lambda each: each[0].rate)[options.runs // 2]
                cpu, entries, messages = (
                    run.costs[cost] / run.transactions for cost in ("cpu_us", "entries", "messages")
                )
                ratio = f"{run.rate / smaller[name]:.2f}" if name in smaller else ""
                costs = f"{busiest:.2f} | {cpu:.0f} | {entries:.2f} | {messages:.1f}"
                print(f"| {name} | {size} | {run.rate:.0f} | {ratio} | {costs} |", flush=True)
                smaller[name] = run.rate
            require_writes(system, written)


def hot(options: argparse.Namespace) -> None:
    print(f"\nChanging tenants on {max(options.sizes)} capped nodes:\n")
    headline.print_heading(HOT_COLUMNS)
    with capped_cluster(options.binary, max(options.sizes), options) as system:
        written = 0
        for name, draw in PHASES.items():
            for second in range(options.seconds, options.warm_up + 1, options.seconds):
                run, busiest = measure(system, draw + WRITE("tenant"), options.seconds)
                written += run.transactions
                costs = f"{run.rate:.0f} | {busiest:.2f} | {run.costs['entries'] / run.transactions:.2f}"
                changes = f"{run.costs['steps']} | {run.costs['elections']}"
                print(f"| {name} | {second} | {costs} | {changes} |", flush=True)
        require_writes(system, written)


def main() -> None:
    parts = ["one-shard", "by-size", "split-at", "capped", "hot"]
    parser = headline.argument_parser(__doc__, parts)
    parser.add_argument("--sizes", type=int, nargs="+", default=[1, 3, 9], help="of the capped clusters")
    parser.add_argument("--share", type=float, default=0.15, help="of a core, for each capped node")
    parser.add_argument("--warm-up", type=int, default=120, help="most seconds before a workload")
    parser.add_argument("--cgroup", type=Path, help="the parent of the nodes' cgroups; by default, this one")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(parts):
        parser.error(f"there is no part named {unknown.pop()}")
    if min(*options.sizes, options.warm_up, options.runs) < 1 or options.share < 0.05:
        parser.error("sizes, runs and the warm-up must be positive, and the share at least 0.05")
    for part in options.parts:
        if part == "capped":
            for binary in filter(None, [options.before, options.binary]):
                capped(binary, options)
        elif part == "hot":
            hot(options)
        else:
            against_postgres(part, options)


if __name__ == "__main__":
    main()
