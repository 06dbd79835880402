"""How fast subscriptions apply pgbench's transactions, beside how fast the same cluster runs them.

    cargo build --release
    python3 -m harness.bench.subscription [--nodes 3] [--scale 10] [--clients 30] [--seconds 10]

First pgbench runs on the cluster, with its clients dealt to all nodes. Then it runs as many transactions on
PostgreSQL while the cluster's subscriptions are disabled, and the cluster applies that backlog. This is done with
one subscription, and with one for each table, as `isochrone migrate` has them. The time includes connecting.
Needs PostgreSQL's server and pgbench.
"""

import argparse
import time
from concurrent.futures import ThreadPoolExecutor

from harness.bench.systems import System, isochrone, number, postgres
from harness.checks import require, until
from harness.nodes import BINARY
from harness.postgres import POSTGRES
from harness.processes import run

BALANCES = {"pgbench_accounts": "abalance", "pgbench_tellers": "tbalance", "pgbench_branches": "bbalance"}
TABLES = [*BALANCES, "pgbench_history"]
SUMS = "; ".join(f"SELECT sum({column}) FROM {table}" for table, column in BALANCES.items())
SUMS += "; SELECT count(*) FROM pgbench_history"
APPLY_SECONDS_MAX = 600


def pgbench(system: System, clients: int, *options: str) -> int:
    """Returns the number of transactions that have committed."""
    flags = "-n", "-Mprepared", "--max-tries=100", f"-c{max(1, clients // len(system.ports))}", *options
    with ThreadPoolExecutor(len(system.ports)) as pool:
        outputs = pool.map(lambda port: run(POSTGRES / "pgbench", *flags, system.address(port)), system.ports)
        return number(r"actually processed: (\d+)", "\n".join(outputs))


def load(system: System, scale: int) -> None:
    run(POSTGRES / "pgbench", "-iq", "-Idtpg", f"-s{scale}", system.address())


def applied_rate(source: System, cluster: System, groups: list[list[str]], clients: int, count: int) -> float:
    """Transactions a second, with a subscription for each group of tables."""
    names = [f"bench_{n}" for n in range(len(groups))]
    for name, tables in zip(names, groups):
        source.sql(f"CREATE PUBLICATION {name} FOR TABLE {', '.join(tables)}")
        options = "copy_data = false, enabled = false"
        cluster.sql(
            f"CREATE SUBSCRIPTION {name} CONNECTION '{source.address()}' PUBLICATION {name} WITH ({options})"
        )
    count = pgbench(source, clients, f"-t{max(1, count // clients)}")
    # A stored position is that of the last transaction that was applied, and the last one is this.
    before_last = source.sql("SELECT pg_current_wal_lsn()")
    count += pgbench(source, 1, "-t1")
    began = time.monotonic()
    for n, name in enumerate(names):
        node = cluster.address(cluster.ports[n % len(cluster.ports)])
        run(POSTGRES / "psql", "-Xc", f"ALTER SUBSCRIPTION {name} ENABLE", node)
    done = f"SELECT count(*) FROM pg_stat_subscription WHERE received_lsn > '{before_last}'"
    until("the backlog is applied", lambda: cluster.sql(done) == str(len(names)), 0.1, APPLY_SECONDS_MAX)
    rate = count / (time.monotonic() - began)
    until("the sums are equal", lambda: cluster.sql(SUMS) == source.sql(SUMS))
    require(
        "no subscription has failed",
        cluster.sql("SELECT sum(apply_error_count) FROM pg_stat_subscription_stats") == "0",
    )
    for name in names:
        cluster.sql(f"DROP SUBSCRIPTION {name}")
        source.sql(f"DROP PUBLICATION {name}")
    return rate


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    for name, default in ("nodes", 3), ("scale", 10), ("clients", 30), ("seconds", 10):
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    with (
        postgres(1, "-c wal_level=logical") as source,
        isochrone("Isochrone", BINARY, options.nodes) as cluster,
    ):
        cluster.sql("SET CLUSTER SETTING default_transaction_isolation = 'read committed'")
        load(cluster, options.scale)
        cluster.settle()
        count = pgbench(cluster, options.clients, f"-T{options.seconds}")
        direct = count / options.seconds
        print(f"pgbench with {options.clients} clients: {direct:.0f} transactions a second", flush=True)
        for system in source, cluster:
            load(system, options.scale)
        for label, groups in (
            ("one subscription", [TABLES]),
            ("one for each table", [[table] for table in TABLES]),
        ):
            cluster.settle()
            rate = applied_rate(source, cluster, groups, options.clients, count)
            print(f"{label}: {rate:.0f} transactions a second, ratio {rate / direct:.2f}", flush=True)


if __name__ == "__main__":
    main()
