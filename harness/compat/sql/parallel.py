"""The option --parallel: every scan is divided into parts, on three nodes that are disturbed meanwhile.

A thread splits the tables, moves their leaders, and kills and restarts the nodes 2 and 3. The fuzzer's session is
at node 1. A run fails unless each of these has happened, and EXPLAIN ANALYZE has shown parts at another node.

A statement that gets 57P03 is tried again: a node that starts refuses schema changes, and an overloaded machine
delays elections. A run fails if more than a few statements need that.
"""

import argparse
import contextlib
import random
import re
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from compat.sql.servers import Answer, Client
from harness.checks import CommandFailure, repeating, until
from harness.nodes import Cluster

NODES, GATEWAY = 3, 1
FORCE = "SET debug_parallel_query = on"
ABORTED, UNKNOWN_OUTCOME = "40001", "40003"  # A transaction that writes may fail so when it loses a leader.
UNAVAILABLE = "57P03"
REPEATED_SHARE_MAX = 0.02
UP_SECONDS, DOWN_SECONDS, PAUSE_SECONDS = 8, 4, 0.5
# On a slow machine, the disturbances would leave no time for queries.
QUERIES_PER_KILL_MIN, QUERIES_PER_SPLIT_MIN = 50, 5
EXPLAINED_ONE_IN = 10
REMOTE_PARTS, SPLITS, MOVES, KILLS = EVIDENCE = "parts at other nodes", "splits", "leader moves", "kills"


def add_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--parallel",
        action="store_true",
        help="force parallel plans on three nodes, under splits, leader moves and kills",
    )


class Disturbance:
    """Disturbs one cluster after another, and counts what has happened in all of them."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.counts = dict.fromkeys(EVIDENCE, 0)
        self.tables: dict[str, list[Any]] = {}  # Each with the keys at which it is yet to be split.
        self.queries = self.queries_at_start = self.queries_at_split = self.repeated = 0
        self.due = 0.0  # When the next node is killed or started.

    def aim_at(self, tables: dict[str, Iterable[Any]]) -> None:
        """From now on these tables are split at these keys. They need not exist yet."""
        self.tables = {table: list(keys) for table, keys in tables.items()}

    @contextlib.contextmanager
    def of(self, nodes: Cluster) -> Iterator[None]:
        self.due = time.monotonic() + UP_SECONDS
        with (
            contextlib.closing(Client(nodes.port("sql", GATEWAY))) as client,
            repeating(
                lambda: self.rearrange(nodes, client), lambda: self.kill_or_start(nodes), pause=PAUSE_SECONDS
            ),
        ):
            yield

    def rearrange(self, nodes: Cluster, client: Client) -> None:
        """Splits a table once more, and deals its shards to the nodes that run. Any of this may be refused."""
        if self.queries < self.queries_at_split + QUERIES_PER_SPLIT_MIN:
            return
        self.queries_at_split = self.queries
        table, keys = self.rng.choice(list(self.tables.items()))
        if keys:
            key = self.rng.choice(keys)
            if not client.ask(f"ALTER TABLE {table} SPLIT AT VALUES ('{key}')").state:
                keys.remove(key)
                self.counts[SPLITS] += 1
        shards = client.ask(f"SHOW SHARDS FROM TABLE {table}")
        for row in shards.rows:
            shard, target = dict(zip(shards.names, row)), self.rng.choice(list(nodes.nodes))
            if int(shard[b"leader"] or 0) != target:
                if client.ask(f"ALTER SHARD {int(shard[b'shard'])} TRANSFER LEADER TO {target}").state:
                    raise CommandFailure(f"node {target} does not take over")
                self.counts[MOVES] += 1

    def kill_or_start(self, nodes: Cluster) -> None:
        if time.monotonic() < self.due:
            return
        if missing := set(nodes.founders()) - set(nodes.nodes):
            nodes.start(*missing)
            self.due, self.queries_at_start = time.monotonic() + UP_SECONDS, self.queries
        elif self.queries >= self.queries_at_start + QUERIES_PER_KILL_MIN:
            nodes.kill(self.rng.choice([node for node in nodes.founders() if node != GATEWAY]))
            self.counts[KILLS] += 1
            self.due = time.monotonic() + DOWN_SECONDS

    def insist(self, ask: Callable[[], Answer]) -> Answer:
        """Asks until the cluster is available. The statement must not be part of an open transaction."""

        def attempt() -> Answer | None:
            return None if (answer := ask()).state == UNAVAILABLE else answer

        if answer := attempt():
            return answer
        self.repeated += 1
        return until("the cluster is available", attempt)

    def sample(self, explain: Callable[[str], Answer]) -> None:
        """Counts the parts of some queries. `explain` runs the last one again, behind the given words."""
        self.queries += 1
        if self.queries % EXPLAINED_ONE_IN == 0:
            plan = b"\n".join(line for (line,) in explain("EXPLAIN (ANALYZE, TIMING OFF) ").rows)
            for parts, node in re.findall(rb"(\d+) at node (\d+)", plan):
                self.counts[REMOTE_PARTS] += int(parts) if int(node) != GATEWAY else 0

    def report(self) -> bool:
        """Whether the run has tested what it should."""
        print("parallel:", *(f"{count} {what}," for what, count in self.counts.items()), self.repeated, "repeated")
        if missing := [what for what, count in self.counts.items() if not count]:
            print("FAIL  the run had no", " and no ".join(missing))
        if is_unavailable := self.repeated > REPEATED_SHARE_MAX * self.queries:
            print("FAIL  too many statements found the cluster unavailable")
        return not missing and not is_unavailable
