"""Checks that a healthy cluster does not take a busy node for a slow one.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.failures.full_load [--seconds 600]

pgbench loads its tables, and then runs without a pause at each of three nodes. Every node must be ready all
the time, and none may give a leadership away for being slow. Needs root, iproute2, pgbench and psycopg.
"""

import argparse
import re
import time
from concurrent.futures import ThreadPoolExecutor

from harness.checks import WAIT_SECONDS_MAX, check, require, until
from harness.compat.failures.hosts import FLAGS, Hosts
from harness.compat.failures.load import probing
from harness.namespaces import HOST, ON_HOST, add_hosts, isolate
from harness.postgres import POSTGRES
from harness.processes import run

METRIC = "isochrone_slow_node_transfers_total"
NODES, SHARDS, ACCOUNTS_PER_SCALE = 3, 10, 100_000


def drive(cluster: Hosts, options: argparse.Namespace) -> int:
    """Returns the number of transactions."""

    def pgbench(node: int) -> int:
        flags = "-n", "-Mprepared", f"-c{options.clients}", f"-T{options.seconds}", cluster.url(node)
        output = run(POSTGRES / "pgbench", *flags, timeout=options.seconds + WAIT_SECONDS_MAX)
        count = int(re.findall(r"actually processed: (\d+)", output)[0])
        require(f"pgbench has failed at node {node}", count and "failed transactions: 0 " in output, output)
        return count

    run(POSTGRES / "pgbench", "-iq", "-IdtpG", f"-s{options.scale}", cluster.url(1))
    accounts = options.scale * ACCOUNTS_PER_SCALE
    cluster.split("pgbench_accounts", range(0, accounts, accounts // SHARDS))
    # A node that leads nothing could give nothing away.
    until("each node leads a shard", lambda: cluster.sql("SELECT min(leaders) FROM isochrone.nodes")[0][0])
    with ThreadPoolExecutor(NODES) as pool:
        return sum(pool.map(pgbench, cluster.founders()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seconds", type=int, default=600)
    parser.add_argument("--clients", type=int, default=16, help="at each node")
    parser.add_argument("--scale", type=int, default=10)
    options = parser.parse_args()
    if min(options.seconds, options.clients, options.scale) < 1:
        parser.error("the numbers must be positive")
    isolate()
    add_hosts(NODES)
    with Hosts(NODES, FLAGS, wrapper=ON_HOST, host=HOST) as cluster:
        until("the cluster settles", cluster.is_settled)
        unready: list[tuple[int, float]] = []
        with probing(cluster, unready):
            transactions = drive(cluster, options)
        start = time.monotonic() - options.seconds
        print(f"full load: {transactions} transactions in {options.seconds} s")
        times = [f"node {node} at {moment - start:+.1f} s" for node, moment in unready]
        check("all nodes have stayed ready", not times, times)
        for node in cluster.founders():
            page = cluster.request("http", node, "/metrics")
            counts = [float(count) for count in re.findall(rf"(?m)^{METRIC}(?:{{.*}})? (\S+)", page)]
            require(f"node {node} does not report {METRIC}", counts)
            check(f"node {node} has moved no leader for slowness", not any(counts), counts)


if __name__ == "__main__":
    main()
