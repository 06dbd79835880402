"""Checks that one faulty link, disk or node does not harm the clients of healthy nodes.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.failures.drill
    python3 -m harness.compat.failures.drill --nodes 3 --faults cut kill --victims 2 --seconds 20

Each fault strikes each node in turn, under the load of `load.py`. The victim first becomes the leader of a
shard of each table, of the topic and of etcd's keys, wherever it has a replica. A faulty link is the one
between the victim and the next node, and both are healthy. The victim of another fault is not healthy, and
its clients pause while it is not ready.

Healthy nodes must stay ready, and their statements must neither fail nor take over 3 s, also while the fault
ends. From 10 s on, the median of each kind of statement at each of them must be at most 3 times that before
the fault, plus 10 ms. No node may give a wrong result. The output ends with a table of the longest stalls.

Needs root, iproute2, nftables, a C compiler, psycopg, and a binary that is linked dynamically.
"""

import argparse
import collections
import re
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import NamedTuple

from harness import faults
from harness.checks import require, until
from harness.compat.failures import load
from harness.compat.failures.hosts import FLAGS, Hosts
from harness.compat.failures.rule import Round, duration
from harness.namespaces import HOST, ON_HOST, add_hosts, isolate
from harness.processes import directory

# How long the load runs before and after a fault.
BEFORE_SECONDS, AFTER_SECONDS = 8, 4
# A node that was slow returns to service only after a while.
SETTLE_SECONDS_MAX = 300
# Seconds with and without the fault. Some cuts end before they can be noticed, and some after an election.
FLAPS = (2, 1), (0.5, 0.5), (5, 3), (1, 2)
STOPS = ((0.2, 0.05),)


class Victim(NamedTuple):
    cluster: Hosts
    disks: faults.SlowDisks
    node: int

    def link(self) -> tuple[int, int]:
        return self.node, self.node % self.cluster.size + 1

    def slow_syncs(self, delay_ms: int) -> AbstractContextManager[None]:
        return self.disks.slow(self.node, self.cluster.nodes[self.node].pid, delay_ms)


class Fault(NamedTuple):
    title: str
    inject: Callable[[Victim], AbstractContextManager[None]]
    is_of_link: bool = False
    is_of_disk: bool = False
    needs_first_shard: bool = False


FAULTS = {
    "cut": Fault("A link is cut", lambda victim: faults.cut_link(*victim.link()), is_of_link=True),
    "one-way": Fault(
        "A link drops one direction", lambda victim: faults.drop_packets(*victim.link()), is_of_link=True
    ),
    "large-packets": Fault(
        "A link drops large packets",
        lambda victim: faults.drop_large_packets(*victim.link(), bytes_max=1000),
        is_of_link=True,
    ),
    "flapping": Fault(
        "A link flaps",
        lambda victim: faults.intermittent(lambda: faults.cut_link(*victim.link()), FLAPS),
        is_of_link=True,
    ),
    "slow-disk": Fault("Syncs take 300 ms", lambda victim: victim.slow_syncs(300), is_of_disk=True),
    "slow-first-shard": Fault(
        "Syncs take 1 s at the first shard's leader",
        lambda victim: victim.slow_syncs(1000),
        is_of_disk=True,
        needs_first_shard=True,
    ),
    "starved": Fault(
        "A node is stopped for 200 of every 250 ms",
        lambda victim: faults.intermittent(lambda: victim.cluster.paused(victim.node), STOPS),
    ),
    "kill": Fault("A node is killed", lambda victim: victim.cluster.without(victim.node)),
}


def lead(cluster: Hosts, node: int, needs_first_shard: bool) -> int:
    """Returns how many shards the node leads. If it lacks some, it transfers those and returns 0."""
    ((member,),) = cluster.sql("SELECT node FROM isochrone.sessions WHERE pid = pg_backend_pid()", node)
    ((topic,),) = cluster.sql("SELECT shard FROM isochrone.topic_partitions")
    shards = cluster.sql("SELECT shard, start_key, leader, voters FROM isochrone.placement ORDER BY 1")
    wanted = "/accounts/|/jobs/|/entries/|/etcd" + ("|/min" if needs_first_shard else "")
    leaders: dict[str, dict[int, int]] = collections.defaultdict(dict)
    for shard, start, leader, voters in shards:
        if str(member) in re.findall(r"\d+", voters or ""):
            for part in re.findall(wanted, start) + (["topic"] if shard == topic else []):
                leaders[part][shard] = leader
    lacking = {min(of_part) for of_part in leaders.values() if member not in of_part.values()}
    for shard in lacking:
        cluster.sql(f"ALTER SHARD {shard} TRANSFER LEADER TO {member}")
    if lacking or not leaders or (needs_first_shard and "/min" not in leaders):
        return 0
    return sum(leader == member for _, _, leader, _ in shards)


def strike(victim: Victim, name: str, seconds: float) -> tuple[float, bool]:
    """Runs and reports one round. Returns its longest stall, and whether it has passed."""
    cluster, fault = victim.cluster, FAULTS[name]
    healthy = [node for node in cluster.founders() if fault.is_of_link or node != victim.node]

    def prepare() -> int:
        return until(
            f"the cluster settles, and node {victim.node} leads shards",
            lambda: lead(cluster, victim.node, fault.needs_first_shard) if cluster.is_settled() else 0,
            seconds=SETTLE_SECONDS_MAX,
        )

    prepare()
    with load.running(cluster, healthy, forces_flushes=fault.is_of_disk) as history:
        time.sleep(BEFORE_SECONDS)
        # Leaders may have moved meanwhile.
        led = prepare()
        start = time.monotonic()
        with fault.inject(victim):
            time.sleep(seconds)
        time.sleep(AFTER_SECONDS)
    seen = Round(history, healthy, start, start + seconds)
    violations, longest = list(seen.violations()), seen.longest()
    print(
        f"{'FAIL' if violations else 'ok  '}  {name} at node {victim.node} of {cluster.size}, leader of "
        f"{led} shards: the longest of {len(history.statements)} statements took {duration(longest):.2f} s "
        f"(node {longest.node}, {longest.kind}, at {seen.when(longest.start)})",
        *violations,
        sep="\n        ",
        flush=True,
    )
    until("the cluster recovers", cluster.is_settled, seconds=SETTLE_SECONDS_MAX)
    lost = list(load.lost_writes(cluster, history))
    require("the stored data is wrong", not lost, lost)
    cluster.sql("DELETE FROM entries")
    return duration(longest), not violations


def rounds(size: int, options: argparse.Namespace) -> Iterator[tuple[str, float, bool]]:
    logs = options.logs and options.logs / f"{size}-nodes"
    if logs:
        logs.mkdir(parents=True, exist_ok=True)
    with directory() as work:
        disks = faults.SlowDisks(work)
        wrapper = *ON_HOST, *disks.wrapper
        with Hosts(size, FLAGS, services=["etcd"], wrapper=wrapper, host=HOST, logs=logs) as cluster:
            cluster.sql("CREATE TABLE widest (id int PRIMARY KEY)")
            load.create(cluster)
            for name in options.faults:
                # The first shard has as many replicas as the widest zone, and only a replica can lead it.
                replicas = size if FAULTS[name].needs_first_shard else 3
                cluster.sql(f"ALTER TABLE widest CONFIGURE ZONE USING num_replicas = {replicas}")
                for node in options.victims or cluster.founders():
                    yield name, *strike(Victim(cluster, disks, node), name, options.seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--nodes", type=int, nargs="+", choices=(3, 5), default=[3, 5])
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS))
    parser.add_argument("--victims", type=int, nargs="+", default=[], help="by default, each node")
    parser.add_argument("--seconds", type=int, default=60, help="of each fault; medians need 15 or more")
    parser.add_argument("--logs", type=Path, help="keep the nodes' logs in this directory")
    options = parser.parse_args()
    if options.seconds < 1 or not all(1 <= node <= min(options.nodes) for node in options.victims):
        parser.error("a fault lasts at least a second, and its victim is a node of each cluster")
    isolate()
    add_hosts(max(options.nodes))
    stalls, results = collections.defaultdict(list), []
    for size in options.nodes:
        for name, stall, has_passed in rounds(size, options):
            stalls[name, size].append(stall)
            results.append(has_passed)
    print("\n| Fault |", *(f"Longest stall, {size} nodes |" for size in options.nodes))
    print("|---|" + "---|" * len(options.nodes))
    for name in options.faults:
        print(f"| {FAULTS[name].title} |", *(f"{max(stalls[name, size]):.1f} s |" for size in options.nodes))
    print(f"\nfailures: {sum(results)} of {len(results)} rounds of {options.seconds} s passed")
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
