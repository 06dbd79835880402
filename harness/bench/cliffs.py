"""Looks for ordinary work that costs much more than on PostgreSQL 15, or whose cost grows faster.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.bench.cliffs [--nodes 3] [--only PATTERN] [--isolation LEVEL]

Each file in cliffs/ has a schema and its probes, in which `:n` stands for a size. A probe runs at that size and
at ten times it, in a transaction that is rolled back. Its cost is the least processor time that the servers took in
a few runs. With several nodes, the client uses one that leads none of the tables, and its messages are counted.

A machine's speed can halve between the two sizes, and periodic messages grow with the time taken. So a probe that
seems to grow faster is measured again on new servers, and each of its costs is the least of all measurements. A
probe that is often named for that deserves a look: a cliff that only some runs have would pass.

The program fails if a probe fails, has another result than on PostgreSQL, or grows faster. Needs PostgreSQL's
server and psycopg 3.
"""

import argparse
import dataclasses
import re
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

from compat.sql.servers import Answer, difference, postgres
from harness.compat.sql.measure import PostgresSession, Session, Statement, sent_messages
from harness.nodes import Cluster

HERE = Path(__file__).resolve().parent
LEVELS = ("read committed", "repeatable read", "serializable")
RUNS_MAX = 7
PROBE_SECONDS_MAX = 0.3  # After this long a probe is not run again, once it has had two runs.
MEASUREMENTS_MAX = 3
RATIO_AIM = 3
# A cost grows faster if its factor is this much larger. Sorting, caches and noise account for less.
GROWTH_EXCESS = 2.5
NOISE_SECONDS = 0.001  # A cost that has grown by less has not grown.
ROUND_TRIP_ROWS = 20  # A probe may take one more message for so many more rows.


@dataclasses.dataclass
class Cost:
    seconds: float
    messages: int
    answer: Answer


@dataclasses.dataclass
class Side:
    session: Session
    pids: list[int]
    messages: Callable[[], int] = lambda: 0

    def thread_times(self) -> dict[Path, int]:
        times = {}
        for thread in (thread for pid in self.pids for thread in Path(f"/proc/{pid}/task").iterdir()):
            try:
                times[thread] = int((thread / "schedstat").read_text().split()[0])
            except (FileNotFoundError, ProcessLookupError):
                continue
        return times

    def cost(self, sql: str) -> Cost:
        costs: list[Cost] = []
        began = time.monotonic()
        while len(costs) < 2 or (len(costs) < RUNS_MAX and time.monotonic() < began + PROBE_SECONDS_MAX):
            messages, before = self.messages(), self.thread_times()
            answer = self.session.run(Statement(sql, writes=True))
            nanoseconds = sum(now - before.get(thread, 0) for thread, now in self.thread_times().items())
            costs.append(Cost(nanoseconds / 1e9, self.messages() - messages, answer))
            if answer.state:
                return costs[-1]
        return Cost(min(cost.seconds for cost in costs), min(cost.messages for cost in costs), answer)


def open_sides(nodes: Cluster, postgres_port: int, database: str, schema: str, level: str | None) -> tuple[Side, Side]:
    """Loads a schema into a new database of each system."""
    Session(nodes.ports()[0]).require(f"CREATE DATABASE {database}")
    PostgresSession(postgres_port).require(f"DROP DATABASE IF EXISTS {database} WITH (FORCE)")
    PostgresSession(postgres_port).require(f"CREATE DATABASE {database} TEMPLATE template0 LC_COLLATE 'C'")
    ours, theirs = Session(nodes.ports()[0], database), PostgresSession(postgres_port, database)
    theirs.set("max_parallel_workers_per_gather", "0")
    for session in ours, theirs:
        # A semicolon ends a statement only before a line that is not indented and begins with a keyword.
        for sql in [*re.split(r";\n(?=[A-Z]+ )(?!END )", schema), "VACUUM ANALYZE"]:
            session.require(sql)
        session.set("statement_timeout", "10s")
        if level:
            session.set("default_transaction_isolation", level)
    if len(nodes.ports()) > 1:
        for (shard,) in ours.require("SELECT shard FROM isochrone.shards WHERE leader <> 2"):
            ours.require(f"ALTER SHARD {shard.decode()} TRANSFER LEADER TO 2")
    ((backend,),) = theirs.require("SELECT pg_backend_pid()")
    return Side(ours, nodes.pids(), lambda: sent_messages(nodes.ports("http")[0])), Side(theirs, [int(backend)])


def measure(file: Path, only: str, options: argparse.Namespace, postgres_port: int) -> dict[str, list[Cost]]:
    """For each probe, our costs and PostgreSQL's: at the small size, and then at the large one."""
    costs: dict[str, list[Cost]] = {}
    for size in options.size, 10 * options.size:
        schema, *parts = re.split(r"(?m)^-- probe: (\w+)\n", file.read_text().replace(":n", str(size)))
        probes = {f"{file.stem}/{name}": sql for name, sql in zip(parts[::2], parts[1::2], strict=True)}
        if not (probes := {name: sql for name, sql in probes.items() if re.search(only, name)}):
            break
        with Cluster(options.nodes, ["--memory=2GB"]) as nodes:
            sides = open_sides(nodes, postgres_port, f"{file.stem}_{size}", schema, options.isolation)
            for name, sql in probes.items():
                costs.setdefault(name, []).extend(side.cost(sql) for side in sides)
    return costs


def wrong_answer(costs: list[Cost]) -> str | None:
    small, their_small, large, their_large = costs
    for ours, theirs in (small, their_small), (large, their_large):
        if theirs.answer.state:
            return f"PostgreSQL: {theirs.answer.message}"
        if differs := difference(theirs.answer, ours.answer, False):
            return str(differs)
    return None


def excess_growth(costs: list[Cost], added_rows: int) -> str | None:
    small, their_small, large, their_large = costs
    allowed = small.seconds * max(1, their_large.seconds / their_small.seconds) * GROWTH_EXCESS
    if large.seconds > max(allowed + NOISE_SECONDS, their_large.seconds):
        return "it grows faster"
    if large.messages - small.messages > added_rows / ROUND_TRIP_ROWS:
        return "its messages grow with its rows"
    return None


def costs_of(file: Path, options: argparse.Namespace, postgres_port: int) -> dict[str, list[Cost]]:
    """Measures again what seems to grow faster. A wrong answer stands."""
    costs = measure(file, options.only, options, postgres_port)
    for _ in range(MEASUREMENTS_MAX - 1):
        doubted = [name for name, its in costs.items() if not wrong_answer(its) and excess_growth(its, 9 * options.size)]
        if not doubted:
            break
        print("measuring again:", *doubted, flush=True)
        for name, again in measure(file, f"^({'|'.join(doubted)})$", options, postgres_port).items():
            costs[name] = [
                Cost(min(old.seconds, new.seconds), min(old.messages, new.messages), new.answer)
                for old, new in zip(costs[name], again, strict=True)
            ]
    return costs


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--only", default="", metavar="PATTERN", help="a regular expression to search for in the names")
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--isolation", choices=LEVELS, help="of both systems; without it, each has its default")
    parser.add_argument("--size", type=int, default=1000, help="the smaller size; a multiple of 1000")
    options = parser.parse_args()
    ratios, faults = {}, 0
    print(f"{'probe':44}{'ms':>8}{'x10':>9}{'PostgreSQL':>12}{'x10':>9}{'ratio':>8}{'messages':>10}")
    with postgres(options="-c max_locks_per_transaction=512") as port:
        for file in sorted((HERE / "cliffs").glob("*.sql")):
            for name, costs in costs_of(file, options, port).items():
                small, their_small, large, their_large = (1000 * cost.seconds for cost in costs)
                ratios[name], fault = large / their_large, wrong_answer(costs) or excess_growth(costs, 9 * options.size)
                faults += fault is not None
                times = f"{small:8.2f}{large:9.2f}{their_small:12.2f}{their_large:9.2f}{ratios[name]:8.1f}"
                print(f"{name:44}{times}{costs[2].messages:10}" + (f"  {fault:.200}" if fault else ""), flush=True)
    if not ratios:
        sys.exit(f"No probe matches {options.only}.")
    worst, above = max(ratios, key=ratios.__getitem__), sum(ratio > RATIO_AIM for ratio in ratios.values())
    print(
        f"cliffs: {len(ratios)} probes, {faults} failed, {above} above {RATIO_AIM} times PostgreSQL; "
        f"maximum {ratios[worst]:.1f} ({worst}), geometric mean {statistics.geometric_mean(ratios.values()):.2f}"
    )
    return not faults


if __name__ == "__main__":
    sys.exit(not main())
