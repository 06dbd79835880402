"""The headline benchmark: three nodes with many shards, against PostgreSQL with two synchronous standbys.

    cargo build --release && python3 -m harness.bench.headline
    python3 -m harness.bench.headline --before OTHER-BINARY --runs 1 pgbench
    # A quick look:
    python3 -m harness.bench.headline --runs 1 --seconds 3 --warehouses 2 --items 1000 --customers 30 tpcc

The parts are pgbench, sysbench and tpcc on one cluster, and single: pgbench on one node with eight clients.
Leaders stay where the cluster puts them, each node has ten clients, and statements are prepared. Both systems
run at their default isolation level, unless a row names one. The systems take turns, and a row shows
the run with the median rate. Costs are per transaction, over all servers. System calls are counted in a run
of their own, if `perf` may trace them. Needs PostgreSQL 15's server, pgbench and sysbench.

TPC-C follows revision 5.11, but has no keying or think times, screens or foreign keys, and does not queue
deliveries. Its rate counts all five transactions, of which 45 % are new orders.
"""

import argparse
import contextlib
import dataclasses
import functools
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.bench.systems import System, isochrone, number, postgres
from harness.bench.tpcc import MIX, TABLES, Tpcc
from harness.checks import until
from harness.nodes import BINARY
from harness.processes import run

SHARDS = 10
REST_SECONDS = 20
CLIENTS_PER_NODE = 10
LEVELS = ["read committed", "serializable"]
COLUMNS = "Workload|System|Per second|Ratio|Retries|CPU, µs|Log entries|Messages|System calls|Bytes written"

# The command that puts load on one port.
Driver = Callable[[System, int], list[str]]


@dataclasses.dataclass
class Run:
    rate: float
    transactions: int
    costs: Counter[str]  # Also the transactions of each script in a mix.


def drive(system: System, driver: Driver) -> Run:
    before = system.counters()
    with ThreadPoolExecutor(len(system.ports)) as pool:
        report = "\n".join(pool.map(lambda port: run(*driver(system, port)), system.ports))
    if not system.is_isochrone:
        clients = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'"
        until("PostgreSQL's backends end", lambda: system.sql(clients) == "1", pause=0.1)
    costs = system.counters() - before
    costs["retries"] = number(r"(?:^total number of retries|ignored errors): +(\d+)", report)
    for script, done in re.findall(r"^SQL script \d+: .*/(\w+)\n.*\n - (\d+) trans", report, re.MULTILINE):
        costs[script] += int(done)
    rates = re.findall(r"^(?:tps = | +transactions: +\d+ +\()([\d.]+)", report, re.MULTILINE)
    count = number(r"^(?:number of transactions actually processed| +transactions): +(\d+)", report)
    return Run(sum(map(float, rates)), count, costs)


def traced(system: System, driver: Driver) -> Run:
    """A run that counts the system calls, which slows them down."""
    perf = ["perf", "stat", "-x,", "-e", "raw_syscalls:sys_enter"]
    pids = ",".join(map(str, system.processes()))
    # perf misses the backends that are forked before it has attached, which is when it starts the shell.
    command, pipe = [*perf, "-p", pids, "--", "sh", "-c", "echo attached; exec cat"], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as tracer:
        assert tracer.stdout
        tracer.stdout.readline()
        result = drive(system, driver)
        result.costs["calls"] = number(r"^(\d+),", tracer.communicate()[1])
    return result


def warm_up(once: Callable[[], Run], seconds: int, runs_max: int) -> list[Run]:
    """Repeats a run of so many seconds until placement has followed its workload and come to rest."""
    runs: list[Run] = []
    at_rest = 0
    while len(runs) < runs_max and at_rest < REST_SECONDS:
        runs.append(once())
        at_rest = 0 if runs[-1].costs["steps"] else at_rest + seconds
    return runs


def print_heading(columns: str) -> None:
    print("|", columns.replace("|", " | "), "|\n" + "|---" * len(columns.split("|")) + "|")


def print_row(workload: str, system: System, result: Run, base: Run, calls: Run | None = None) -> None:
    def cost(name: str, digits: int, of: Run | None = result) -> str:
        return f"{of.costs[name] / of.transactions:.{digits}f}" if of and of.costs[name] else ""

    cells = [
        workload,
        system.name,
        f"{result.rate:.0f}",
        f"{result.rate / base.rate:.2f}",
        cost("retries", 2),
    ]
    cells += [cost("cpu_us", 0), cost("entries", 2), cost("messages", 1), cost("calls", 1, calls)]
    print("|", " | ".join([*cells, cost("bytes", 0)]), "|", flush=True)


def split(system: System, table: str, keys: Iterable[int]) -> None:
    if system.is_isochrone and system.is_split_by_hand and len(system.ports) > 1:
        system.sql(f"ALTER TABLE {table} SPLIT AT VALUES " + ", ".join(f"({key})" for key in keys))


def require(system: System, condition: str) -> None:
    if system.sql(f"SELECT {condition}") != "t":
        sys.exit(f"{system.name}: this does not hold: {condition}")


@dataclasses.dataclass
class Benchmark:
    systems: list[System]
    options: argparse.Namespace
    totals: dict[str, Counter[str]] = dataclasses.field(default_factory=lambda: defaultdict(Counter))
    warm_up_runs: int = 0  # The most runs before each workload; see `warm_up`.

    def compare(self, workload: str, driver: Driver) -> Counter[str]:
        """Prints a row for each system, and gives the number of transactions that each has committed."""
        warm_ups = {}
        for system in self.systems:
            runs_max = self.warm_up_runs if system.is_isochrone else 0
            once = functools.partial(drive, system, driver)
            warm_ups[system.name] = warm_up(once, self.options.seconds, runs_max)
            system.settle()
        turns = [[drive(system, driver) for system in self.systems] for _ in range(self.options.runs)]
        medians = [sorted(runs, key=lambda each: each.rate)[len(runs) // 2] for runs in zip(*turns)]
        committed: Counter[str] = Counter()
        for system, runs, median in zip(self.systems, zip(*turns), medians):
            calls = traced(system, driver) if shutil.which("perf") else None
            done = [each for each in (*warm_ups[system.name], *runs, calls) if each]
            committed[system.name] = sum(each.transactions for each in done)
            self.totals[system.name] += sum((each.costs for each in done), Counter())
            print_row(workload, system, median, medians[0], calls)
        return committed

    def pgbench_driver(self, scripts: list[str], clients: int = CLIENTS_PER_NODE) -> Driver:
        command = [
            "pgbench",
            "-n",
            "-Mprepared",
            f"-T{self.options.seconds}",
            f"-c{clients}",
            "--max-tries=0",
        ]
        return lambda system, port: [*command, *scripts, system.address(port)]

    def pgbench(self, prefix: str = "", clients: int = CLIENTS_PER_NODE) -> None:
        rows, loads = 100_000 * self.options.scale, []
        for system in self.systems:
            before, began = system.counters(), time.monotonic()
            run("pgbench", "-iq", f"-s{self.options.scale}", system.address())
            require(system, f"count(*) = {rows} FROM pgbench_accounts")
            loads.append(Run(rows / (time.monotonic() - began), rows, system.counters() - before))
            print_row(f"{prefix}load and first scan, in rows", system, loads[-1], loads[0])
            split(system, "pgbench_accounts", range(0, rows, rows // SHARDS))
            split(system, "pgbench_tellers", [0])
            split(system, "pgbench_branches", [0])
            system.settle()
        # Adding the keys has rewritten the tables. Isochrone removes the old rows after a minute.
        time.sleep(self.options.pause)
        _, update, tpcb = (
            self.compare(prefix + script, self.pgbench_driver([f"-b{script}"], clients))
            for script in ("select-only", "simple-update", "tpcb-like")
        )
        for system in self.systems:
            total = "(SELECT sum({}) FROM pgbench_{})".format
            require(system, f"{total('abalance', 'accounts')} = {total('delta', 'history')}")
            require(system, f"{total('tbalance', 'tellers')} = {total('bbalance', 'branches')}")
            require(system, f"{total(1, 'history')} = {(update + tpcb)[system.name]}")

    def sysbench(self) -> None:
        rows = self.options.rows

        def command(script: str, action: str, system: System, port: int) -> list[str]:
            server = (
                f"--pgsql-host=127.0.0.1 --pgsql-port={port} --pgsql-user=root --pgsql-db={system.database}"
            )
            load = f"--table-size={rows} --threads={CLIENTS_PER_NODE} --time={self.options.seconds}"
            # Drivers that start in the same second would otherwise draw the same keys.
            seed = time.monotonic_ns() % 2**31
            return f"sysbench oltp_{script} --db-driver=pgsql {server} {load} --rand-seed={seed} {action}".split()

        def read_write(level: str, system: System, port: int) -> list[str]:
            option = "PGOPTIONS=-cdefault_transaction_isolation=" + level.replace(" ", r"\ ")
            return ["env", option, *command("read_write", "run", system, port)]

        for system in self.systems:
            run(*command("read_write", "prepare", system, system.ports[0]))
            split(system, "sbtest1", range(0, rows, rows // SHARDS))
        for script in "read_only", "write_only":
            self.compare(f"sysbench {script}", functools.partial(command, script, "run"))
        for level in LEVELS:
            self.compare(f"sysbench read_write, {level}", functools.partial(read_write, level))
        for system in self.systems:
            require(system, f"count(*) = {rows} FROM sbtest1")

    def tpcc(self) -> None:
        warehouses, source = self.options.warehouses, self.systems[0]
        tpcc = Tpcc(warehouses, self.options.items, self.options.customers)

        def run_file(system: System, file: str) -> str:
            return run(*system.psql(*tpcc.file(file)))

        for system in self.systems:
            run_file(system, "schema.sql")
        run_file(source, "load.sql")
        # PostgreSQL would scan the small tables, which at SERIALIZABLE makes unrelated transactions conflict.
        source.sql("ALTER ROLE root SET enable_seqscan = off")
        with tempfile.TemporaryDirectory() as work:
            for table in TABLES:
                source.sql(rf"\copy {table} TO '{work}/rows'")
                for system in self.systems[1:]:
                    if table not in ("history", "item"):
                        split(system, table, range(1, warehouses + 1))
                    system.sql(rf"\copy {table} FROM '{work}/rows'")
            for system in self.systems:
                system.sql("VACUUM ANALYZE")
            for level in LEVELS:
                tpcc.write_scripts(work, level)
                self.compare(
                    f"TPC-C, {level}", self.pgbench_driver([f"-f{work}/{each}" for each in MIX])
                )
        source.sql("ALTER ROLE root RESET enable_seqscan")
        for system in self.systems:
            if faults := run_file(system, "check.sql"):
                sys.exit(f"{system.name} is not consistent:\n{faults}")
            done = self.totals[system.name]
            for table, script in ("orders", "new_order"), ("history", "payment"):
                require(system, f"(SELECT count(*) FROM {table}) - count(*) = {done[script]} FROM customer")
            require(system, f"sum(c_delivery_cnt) = {10 * done['delivery']} FROM customer")


def start(stack: contextlib.ExitStack, options: argparse.Namespace, size: int) -> Benchmark:
    builds = {"Before": options.before, "Isochrone": options.binary}
    systems = [
        postgres(size),
        *(isochrone(name, path.resolve(), size) for name, path in builds.items() if path),
    ]
    return Benchmark([stack.enter_context(system) for system in systems], options)


def argument_parser(description: str | None, parts: list[str]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("parts", nargs="*", default=parts)
    parser.add_argument("--binary", type=Path, default=BINARY)
    parser.add_argument("--before", type=Path, help="another build of Isochrone to compare with")
    parser.add_argument("--seconds", type=int, default=10, help="length of a run")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--scale", type=int, default=10, help="pgbench's scale factor")
    parser.add_argument("--rows", type=int, default=100_000, help="of sysbench's table")
    parser.add_argument("--warehouses", type=int, default=5)
    parser.add_argument("--items", type=int, default=100_000, help="of TPC-C")
    parser.add_argument("--customers", type=int, default=3000, help="of a district in TPC-C")
    parser.add_argument("--pause", type=int, default=65, help="seconds between pgbench's load and its runs")
    return parser


def main() -> None:
    sharded: dict[str, Callable[[Benchmark], None]] = {
        "pgbench": Benchmark.pgbench,
        "sysbench": Benchmark.sysbench,
        "tpcc": Benchmark.tpcc,
    }
    parser = argument_parser(__doc__, [*sharded, "single"])
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=3)
    options = parser.parse_args()
    if unknown := set(options.parts) - {*sharded, "single"}:
        parser.error(f"there is no part named {unknown.pop()}")
    print_heading(COLUMNS)
    if parts := [sharded[name] for name in options.parts if name in sharded]:
        with contextlib.ExitStack() as stack:
            benchmark = start(stack, options, options.nodes)
            for part in parts:
                part(benchmark)
    if "single" in options.parts:
        with contextlib.ExitStack() as stack:
            start(stack, options, 1).pgbench("one node, ", clients=8)


if __name__ == "__main__":
    main()
