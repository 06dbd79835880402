"""Upgrades three nodes under load, rolls them back, upgrades them again and finishes.

    ISOCHRONE_BEFORE=PATH ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.endurance.upgrade

ISOCHRONE_BEFORE names the binary of the previous release. Each node is drained and stopped as the manual says.
The load has transfers, a slot, a producer, a consumer group and keys. After the upgrade, the shards that size has
split must regroup. If the previous release lacks topics and keys, the producer and the keys begin only then.
Needs iproute2, confluent-kafka and psycopg.
"""

import argparse
import functools
import os
from pathlib import Path

from harness.checks import check, within
from harness.compat.endurance import loads
from harness.compat.endurance.nodes import NODES, Nodes, brokers
from harness.nodes import BINARY
from harness.processes import run

STEPS = 30


@functools.cache
def has_topics_and_keys(release: Path) -> bool:
    return "--etcd" in run(release, "start", "--help")


def choose(nodes: Nodes, release: Path) -> None:
    """The release that starts from now on."""
    nodes.binary, nodes.services = release, ["kafka", "etcd"] if has_topics_and_keys(release) else []


def roll(nodes: Nodes, release: Path, work: list[loads.Load]) -> None:
    for node in NODES:
        loads.await_progress(nodes, work, STEPS)
        address = nodes.address("cluster", node)
        ((number,),) = loads.rows(f"SELECT node FROM isochrone.nodes WHERE address = '{address}'")
        choose(nodes, BINARY)  # The operator has the new tools.
        nodes.operate("node", "drain", str(number))
        nodes.terminate(node)
        choose(nodes, release)
        nodes.start(node)
    print(f"      all nodes run {release}", flush=True)


def shards() -> set[int]:
    return {row[0] for table in ("accounts", "ledger") for row in loads.rows(f"SHOW SHARDS FROM TABLE {table}")}


def regroup() -> None:
    before = len(shards())
    loads.sql("ALTER TABLE accounts UNSPLIT ALL")
    loads.sql("SET CLUSTER SETTING regroup_load = 5")
    within(120, lambda: len(shards()) == 1)
    check(f"the {before} shards of the transfers have become one", before > 4 and len(shards()) == 1, shards())


def main(_: argparse.Namespace) -> None:
    nodes, old = Nodes(3), Path(os.environ["ISOCHRONE_BEFORE"]).resolve()
    choose(nodes, old)
    with brokers.workspace(), nodes:
        from_the_start = has_topics_and_keys(old)
        work = [loads.Transfers(publishes=from_the_start), loads.Slot()]
        if from_the_start:
            work += [loads.Records(), loads.Group(), loads.Keys()]
        loads.sql("SET CLUSTER SETTING range_max_bytes = '2MB'")
        with loads.running(work):
            for release in BINARY, old, BINARY:
                roll(nodes, release, work)
            nodes.operate("upgrade", "finish")
            regroup()
            if from_the_start:
                roll(nodes, BINARY, work)
            else:
                added = [loads.Records(), loads.Keys()]
                with loads.running(added):
                    roll(nodes, BINARY, work + added)
        nodes.check_replicas()


if __name__ == "__main__":
    brokers.launch(brokers.parser(__doc__).parse_args(), main)
