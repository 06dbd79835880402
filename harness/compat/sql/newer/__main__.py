"""Runs random statements of what PostgreSQL 16 to 18 added, on Isochrone and on a live PostgreSQL 18.

    ISOCHRONE_BIN=target/release/isochrone POSTGRES_BINDIR=DIR \\
        python3 -m harness.compat.sql.newer [--seeds 100] [TOPIC..]

A topic is a file in this folder. Its function `statements(rng)` yields a few hundred statements for an empty
database, and ROLES lists the roles that they create. SQLSTATEs, tags, rows, and the names and types of
columns must agree; where several constraints are violated, either may be named. A pair is COPY with its
input.

Rows are compared in order if the statement ends with `-- ordered`. One that ends with `-- 18` reads the
catalog of 18, and is only run with POSTGRES_VERSION=18. One with SPLIT AT goes to Isochrone alone.

A seed goes on after a query that differs, and ends at any other difference. Each is printed as a script for
psql, from which the statements that it does not need have been removed.
"""

import argparse
import collections
import contextlib
import dataclasses
import random
import runpy
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from compat.sql.servers import Answer, Client, cluster, difference, postgres
from harness.checks import require
from harness.postgres import VERSION, installed_version

TOPICS = {path.stem: path for path in sorted(Path(__file__).parent.glob("[!_]*.py"))}
CONSTRAINT_VIOLATION = "23"
SUCCESS_SHARE_MIN = 0.5
# With other plans, the second PostgreSQL of --self-check shows which answers depend on the plan.
OTHER_PLANS = "-c enable_seqscan=off -c enable_hashjoin=off -c enable_hashagg=off"


class Statement(NamedTuple):
    sql: str
    copy: str = ""

    def __str__(self) -> str:
        text = self.sql.removesuffix("-- ordered").removesuffix("-- 18").rstrip()
        return f"{text};\n{self.copy}\\." if self.copy else f"{text};"

    def only_reads(self) -> bool:
        return self.sql.startswith(("SELECT", "TABLE"))


class Outcome(NamedTuple):
    want: Answer
    got: Answer
    reason: str | None

    def kind(self) -> object:
        """What a shorter script must keep, so that it shows the same fault."""
        return self.want.state, self.got.state, self.got.message, self.reason is None


def administer(port: int, sql: str) -> None:
    with contextlib.closing(Client(port)) as client:
        answer = client.ask(sql)
    require(sql, not answer.state, answer.message)


@dataclasses.dataclass
class Servers:
    theirs: int
    ours: int
    roles: Sequence[str]
    ours_is_postgres: bool

    @contextlib.contextmanager
    def session(self, port: int) -> Iterator[Client]:
        administer(port, "CREATE DATABASE newer")
        with contextlib.closing(Client(port, "newer")) as client:
            yield client
        administer(port, "DROP DATABASE newer WITH (FORCE)")
        if self.roles:
            administer(port, f"DROP ROLE IF EXISTS {', '.join(self.roles)}")

    def play(self, script: Sequence[Statement]) -> list[Outcome]:
        """Runs the script in new databases, until the end or until their contents may differ."""
        outcomes = []
        with self.session(self.theirs) as theirs, self.session(self.ours) as ours:
            for statement in script:
                sql, copy = statement.sql, statement.copy.encode()
                if " SPLIT AT " in sql:
                    got = Answer(None) if self.ours_is_postgres else ours.ask(sql)
                    want = got._replace(state=None)
                else:
                    want, got = theirs.ask(sql, copy), ours.ask(sql, copy)
                reason = difference(want, got, sql.endswith("-- ordered"))
                if not reason and want.types != got.types:
                    reason = f"types {got.types} | expected {want.types}"
                if str(want.state)[:2] == str(got.state)[:2] == CONSTRAINT_VIOLATION:
                    reason = None
                outcomes.append(Outcome(want, got, reason))
                if reason and (not statement.only_reads() or got.state == "lost"):
                    break
        return outcomes

    def shorten(self, script: list[Statement], outcome: Outcome, replays: int) -> list[Statement]:
        """Removes statements, in ever smaller runs, as long as the last one differs in the same way."""
        *before, last = script

        def still_differs(candidate: list[Statement]) -> bool:
            nonlocal replays
            if (replays := replays - 1) < 0:
                return False
            outcomes = self.play([*candidate, last])
            return len(outcomes) > len(candidate) and outcomes[-1].kind() == outcome.kind()

        if still_differs([]):
            return [last]
        definitions = [each for each in before if each.sql.startswith(("CREATE", "ALTER", "DROP"))]
        writes = [each for each in before if not each.only_reads()]
        before = next(filter(still_differs, (definitions, writes)), before)
        size = len(before)
        while size > 1:
            size = (size + 1) // 2
            for start in reversed(range(0, len(before), size)):
                if still_differs(candidate := before[:start] + before[start + size :]):
                    before = candidate
        return [*before, last]


def run(name: str, options: argparse.Namespace, theirs: int, gateways: list[int]) -> collections.Counter[str]:
    topic = runpy.run_path(str(TOPICS[name]))
    counts = collections.Counter({"statements": 0, "with rows": 0, "with errors": 0, "differ": 0})
    shown: set[object] = set()
    for seed in range(options.seed, options.seed + options.seeds):
        servers = Servers(theirs, gateways[seed % len(gateways)], topic.get("ROLES", ()), options.self_check)
        made = topic["statements"](random.Random(seed))
        script = [Statement(each) if isinstance(each, str) else Statement(*each) for each in made]
        script = [each for each in script if VERSION == "18" or not each.sql.endswith("-- 18")]
        for number, outcome in enumerate(servers.play(script)):
            want = outcome.want
            counts["statements"] += 1
            counts["with rows"] += bool(want.rows)
            counts["with errors"] += bool(want.state)
            counts["differ"] += bool(outcome.reason)
            if options.history:
                print(script[number], f"-- {want.state} {want.message}" if want.state else "")
            # Wrong rows have no message that would tell their causes apart.
            cause = outcome.kind() if outcome.got.state else outcome.reason
            if outcome.reason and cause not in shown and len(shown) < options.show:
                shown.add(cause)
                short = servers.shorten(script[: number + 1], outcome, options.replays)
                print(f"-- {name}, seed {seed}", *short, f"-- {outcome.reason}\n", sep="\n", flush=True)
    print(f"{name}:", ", ".join(f"{n} {what}" for what, n in counts.items()), flush=True)
    succeeded = 1 - counts["with errors"] / counts["statements"]
    require(f"most statements of {name} must succeed", counts["differ"] or succeeded >= SUCCESS_SHARE_MIN)
    return counts


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=3, help="how many")
    parser.add_argument("--nodes", type=int, default=1, help="the seeds take turns at the gateways")
    parser.add_argument("--show", type=int, default=5, help="how many differences to print for a topic")
    parser.add_argument("--replays", type=int, default=30, help="how many runs may shorten a difference")
    parser.add_argument(
        "--history", action="store_true", help="print all statements, with PostgreSQL's errors"
    )
    parser.add_argument(
        "--self-check", action="store_true", help="put a second PostgreSQL in Isochrone's place"
    )
    # Under 15, NOT NULL follows the rules of 15 where they differ (docs/reference/schema.md).
    usual = [name for name in TOPICS if VERSION == "18" or name != "constraints"]
    parser.add_argument("names", nargs="*", metavar="TOPIC", default=usual, help=", ".join(TOPICS))
    options = parser.parse_args()
    if unknown := set(options.names) - set(TOPICS):
        parser.error(f"no such topic: {', '.join(sorted(unknown))}")
    if installed_version() != 18:
        parser.error("POSTGRES_BINDIR must have PostgreSQL 18")
    total: collections.Counter[str] = collections.Counter()
    other = postgres(options=OTHER_PLANS) if options.self_check else cluster(options.nodes)
    with postgres() as theirs, other as ours:
        for name in options.names:
            total.update(run(name, options, theirs, [ours] if options.self_check else ours))
    print("newer:", ", ".join(f"{n} {what}" for what, n in total.items()))
    return not total["differ"]


if __name__ == "__main__":
    sys.exit(not main())
