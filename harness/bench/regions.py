"""TPC-C on three regions 100 ms apart, with warehouses by region and a global table of items.

    python3 -m harness.bench.regions                    both parts, with three nodes in each region
    python3 -m harness.bench.regions --nodes 3 local

local     Rows are pinned. A new order that the warehouse supplies itself must take no longer than it does
          with no distance between the regions. It runs beside the usual mix, whose transactions cross.
survive   The database survives the failure of a region, and one is killed under load. No acknowledged new
          order or payment may be lost, and all warehouses must work again.

Each warehouse has one client, in its region. Needs psql and pgbench.
"""

import argparse
import re
import statistics
import subprocess
import tempfile
import threading
from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.bench.tpcc import MIX, TABLES, Tpcc
from harness.checks import check, require
from harness.regions import REGIONS, Regions, region_of

ROUND_TRIP = 0.1
SCRIPTS = [*MIX, "local_order@4455"]
LOST_REGION = "us"

# The milliseconds of the acknowledged transactions, by warehouse and script.
Latencies = dict[tuple[int, str], list[float]]


def load(cluster: Regions, tpcc: Tpcc, goal: str) -> None:
    """Warehouse n lies in the region of node n."""
    first, *others = REGIONS
    changes = [
        f"PRIMARY REGION {first}",
        *(f"ADD REGION {region}" for region in others),
        goal,
    ]
    cluster.sql(1, *(f"ALTER DATABASE isochrone {change}" for change in changes))
    cluster.psql(1, *tpcc.file("schema.sql"))
    cases = " ".join(
        f"WHEN {n % len(REGIONS)} THEN '{region}'"
        for n, region in enumerate(REGIONS, 1)
    )
    for table, warehouse in TABLES.items():
        changes = [
            "SET LOCALITY REGIONAL BY ROW AS region"
            if warehouse
            else "SET LOCALITY GLOBAL"
        ]
        if table == "history":
            changes.insert(0, "ADD h_id uuid PRIMARY KEY DEFAULT gen_random_uuid()")
        if warehouse:
            region = f"CASE {warehouse} % {len(REGIONS)} {cases} END"
            changes.insert(
                -1, f"ADD region text NOT NULL GENERATED ALWAYS AS ({region}) STORED"
            )
        cluster.sql(1, *(f"ALTER TABLE {table} {change}" for change in changes))
    cluster.psql(1, *tpcc.file("load.sql"))
    cluster.sql(1, "ANALYZE")
    cluster.settle()


def write_scripts(tpcc: Tpcc, work: Path, level: str) -> None:
    tpcc.write_scripts(str(work), level)
    for script in work.iterdir():
        # The command line names the warehouse.
        script.write_text(script.read_text().split("\n", 1)[1])
    usual, remote = (work / "new_order").read_text(), "CASE WHEN random(1, 100) = 1"
    require("a new order draws its suppliers", remote in usual)
    (work / "local_order").write_text(usual.replace(remote, "CASE WHEN false"))


def drive(
    cluster: Regions, tpcc: Tpcc, work: Path, seconds: int, may_fail: bool = False
) -> Latencies:
    def client(warehouse: int) -> None:
        home = [
            node
            for node in cluster.nodes_in(region_of(warehouse))
            if node in cluster.nodes
        ]
        node = (home or sorted(cluster.nodes))[
            (warehouse - 1) // len(REGIONS) % len(home or cluster.nodes)
        ]
        command = [
            "pgbench",
            "-n",
            "-Mprepared",
            f"-T{seconds}",
            "--max-tries=0",
            f"-Dw={warehouse}",
        ]
        command += [
            "--log",
            f"--log-prefix={logs}/{warehouse}",
            *(f"-f{work / each}" for each in SCRIPTS),
        ]
        done = subprocess.run(
            [*command, cluster.url(node)], capture_output=True, text=True, check=False
        )
        require(
            f"the client of warehouse {warehouse}",
            may_fail or done.returncode == 0,
            done.stderr,
        )
        (log,) = Path(logs).glob(f"{warehouse}.*")
        for micros, script in re.findall(r"(?m)^\d+ \d+ (\d+) (\d+)", log.read_text()):
            latencies[warehouse, SCRIPTS[int(script)].split("@")[0]].append(
                int(micros) / 1000
            )

    latencies: Latencies = defaultdict(list)
    with (
        tempfile.TemporaryDirectory() as logs,
        ThreadPoolExecutor(tpcc.warehouses) as pool,
    ):
        list(pool.map(client, range(1, tpcc.warehouses + 1)))
    return latencies


def report(title: str, latencies: Latencies) -> dict[str, tuple[float, float]]:
    """Prints and returns the median and the 90th percentile of each script."""
    by_script: dict[str, list[float]] = defaultdict(list)
    for (_, script), times in latencies.items():
        by_script[script] += times
    figures = {}
    print(title)
    for script, times in sorted(by_script.items()):
        figures[script] = statistics.median(times), sorted(times)[len(times) * 9 // 10]
        print(
            f"  {script:<13} {len(times):>6} done, p50 {figures[script][0]:.0f} ms, p90 {figures[script][1]:.0f} ms"
        )
    return figures


def check_consistency(cluster: Regions, tpcc: Tpcc) -> None:
    faults = cluster.psql(min(cluster.nodes), *tpcc.file("check.sql"))
    check("the conditions of consistency hold", not faults, faults)


def local(cluster: Regions, tpcc: Tpcc, work: Path, seconds: int) -> None:
    load(cluster, tpcc, "SURVIVE ZONE FAILURE")
    drive(cluster, tpcc, work, seconds // 2)
    near = report("With no distance", drive(cluster, tpcc, work, seconds))[
        "local_order"
    ]
    cluster.round_trip = ROUND_TRIP
    timed = cluster.psql(
        1, r"-c\timing", *["-cSELECT FROM warehouse WHERE w_id = 2 FOR SHARE"] * 5
    )
    quickest = min(map(float, re.findall(r"Time: ([\d.]+) ms", timed)))
    check("a row of another region is far", quickest >= 1000 * ROUND_TRIP, timed)
    far = report("100 ms apart", drive(cluster, tpcc, work, seconds))["local_order"]
    is_local = all(
        with_distance < without + 1000 * ROUND_TRIP / 2
        for without, with_distance in zip(near, far)
    )
    check(
        "a local new order waits for no other region",
        is_local,
        f"{far} ms against {near}",
    )
    check_consistency(cluster, tpcc)


def survive(cluster: Regions, tpcc: Tpcc, work: Path, seconds: int) -> None:
    def stored() -> Counter[tuple[int, str]]:
        query = """SELECT o_w_id, 'order', count(*) FROM orders GROUP BY 1
            UNION ALL SELECT h_w_id, 'payment', count(*) FROM history GROUP BY 1"""
        rows = (
            line.split("|")
            for line in cluster.sql(min(cluster.nodes), query).splitlines()
        )
        return Counter(
            {(int(warehouse), kind): int(count) for warehouse, kind, count in rows}
        )

    load(cluster, tpcc, "SURVIVE REGION FAILURE")
    before, cluster.round_trip = stored(), ROUND_TRIP
    killer = threading.Timer(seconds / 2, cluster.kill, cluster.nodes_in(LOST_REGION))
    killer.start()
    during = drive(cluster, tpcc, work, seconds, may_fail=True)
    killer.join()
    report(f"{LOST_REGION} is lost halfway", during)
    added = stored()
    added.subtract(before)
    for warehouse in range(1, tpcc.warehouses + 1):
        orders = len(during[warehouse, "new_order"] + during[warehouse, "local_order"])
        payments = len(during[warehouse, "payment"])
        extra = [
            added[warehouse, "order"] - orders,
            added[warehouse, "payment"] - payments,
        ]
        # A client that has lost its connection does not know of its last commit.
        holds = orders > 0 and sorted(extra) in ([0, 0], [0, 1])
        check(
            f"warehouse {warehouse} has its {orders} orders and {payments} payments",
            holds,
            extra,
        )
    after = drive(cluster, tpcc, work, seconds // 2)
    report(f"Without {LOST_REGION}", after)
    check(
        "all warehouses work again",
        len({warehouse for warehouse, _ in after}) == tpcc.warehouses,
    )
    check_consistency(cluster, tpcc)


def main() -> None:
    parts: dict[str, Callable[[Regions, Tpcc, Path, int], None]] = {
        "local": local,
        "survive": survive,
    }
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("parts", nargs="*", default=list(parts))
    parser.add_argument("--nodes", type=int, default=9, choices=[3, 9])
    parser.add_argument("--seconds", type=int, default=30, help="length of a run")
    parser.add_argument("--warehouses", type=int, default=3)
    parser.add_argument("--items", type=int, default=10_000)
    parser.add_argument("--customers", type=int, default=300, help="of a district")
    parser.add_argument("--level", default="serializable")
    options = parser.parse_args()
    tpcc = Tpcc(options.warehouses, options.items, options.customers)
    with tempfile.TemporaryDirectory() as work:
        write_scripts(tpcc, Path(work), options.level)
        for part in options.parts:
            with Regions(options.nodes, flags=["--memory=1GB"]) as cluster:
                parts[part](cluster, tpcc, Path(work), options.seconds)


if __name__ == "__main__":
    main()
