"""Runs random schedules of concurrent sessions on three Isochrone nodes and on a live PostgreSQL.

A seed gives one schedule: two to four sessions at READ COMMITTED or REPEATABLE READ, whose statements come
from workload.py. Between statements, shards split and their leaders move. Compared are the rows, tag and
SQLSTATE of each statement, which statements wait after each step, and the final rows. A schedule that differs
is shrunk, and printed as a file for --replay.

recording.py lists the cases that are avoided. explanations.py lists the differences that end the comparison of
a schedule, and are only counted. Afterwards online_ddl.py changes the schema beside writers.
"""

import argparse
import collections
import contextlib
import itertools
import random
import re
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from compat.sql.servers import cluster, postgres
from harness.compat.sql.explanations import EXPLANATIONS, RACES, ending, explain, last_statement
from harness.compat.sql.interleave import Difference, Failure, Follower, Recorder, Rest, Session, Step
from harness.compat.sql.online_ddl import TABLES, run_round
from harness.compat.sql.recording import (
    ENDS,
    FINAL,
    LEVELS,
    NODES,
    RETRIED,
    Client,
    Database,
    Determined,
    Schedule,
)
from harness.compat.sql.workload import FAMILIES, KEYS, Statements

SCHEDULES_PER_DATABASE = 1000  # Old row versions and dropped columns pile up.
SHRINK_SECONDS_MAX = 60
EXPLAINED = ("alike", "victim", *EXPLANATIONS)
# Index scans make PostgreSQL visit rows in key order, as Isochrone does.
POSTGRES_SETTINGS = {"deadlock_timeout": "5ms", "enable_seqscan": "off", "enable_bitmapscan": "off"}


def draw_steps(statements: Statements, clients: dict[str, Client], recorder: Recorder) -> Iterator[Step]:
    """Draws each step for a session that PostgreSQL does not keep waiting."""
    rng = statements.rng
    savepoints: dict[str, int] = collections.defaultdict(int)
    savepoint_share, shard_share = rng.choice([0, 0, 0.25]), rng.choice([0, 0, 0, 0.1])
    # What a session keeps must outlast a transaction before it can meet another's changes.
    block_share = 0.3 if statements.family.reset else 0.8
    for _ in range(rng.randint(16, 36)):
        name = rng.choice(
            [name for name in recorder.sessions if name not in recorder.waits and name != FINAL]
        )
        session = recorder.sessions[name]
        if rng.random() < shard_share:
            place = f"{rng.choice(statements.family.tables)} {statements.key()}"
            changes = [f"transfer {place} to {rng.randint(1, NODES)}", f"split {place}", f"unsplit {place}"]
            yield Step("", rng.choices(changes, [6, 1, 1])[0], "shards")
        if clients[name].level == RETRIED:
            sql = statements.held_cursor(name)
        elif session.idle:
            savepoints[name] = 0
            sql = "BEGIN" if rng.random() < block_share else statements.draw(name)
        elif session.failed:
            sql = "ROLLBACK TO s" if savepoints[name] else rng.choice(ENDS)
        elif rng.random() < (0.35 if recorder.waits else 0.15):
            sql = "COMMIT" if rng.random() < 0.8 else "ROLLBACK"
        elif rng.random() < savepoint_share:
            sql = rng.choice(
                ["SAVEPOINT s", *["ROLLBACK TO s", "ROLLBACK TO s", "RELEASE s"] * bool(savepoints[name])]
            )
        else:
            sql = statements.draw(name)
        before = len(recorder.trace)
        yield Step(name, sql)
        if len(recorder.trace) > before:
            savepoints[name] += {"SAVEPOINT s": 1, "RELEASE s": -1}.get(sql, 0)


class Shards:
    """Splits tables and moves leaders. A change that a table lock holds up is left out."""

    def __init__(self, database: Database, counts: collections.Counter[str]) -> None:
        self.session, self.counts = Session(database.ports[0], database.name, lock_timeout="50ms"), counts
        self.spread: set[str] = set()

    def change(self, text: str) -> None:
        verb, table, key, *to = text.split()
        if verb == "transfer":
            shards = self.session.ask(f"SHOW SHARDS FROM TABLE {table}")
            if shards.state:
                return
            shard = shards.rows[int(key) % len(shards.rows)][0]
            sql = f"ALTER SHARD {shard} TRANSFER LEADER TO {to[-1]}"
        else:
            sql = f"ALTER TABLE {table} {verb.upper()} AT VALUES ({key})"
        self.counts[f"{verb}s"] += not self.session.ask(sql).state

    def prepare(self, table: str) -> None:
        """Gives a table two shards with different leaders, when it is new or was truncated."""
        if table not in self.spread:
            self.change(f"split {table} {KEYS[2]}")
            for n in range(2):
                self.change(f"transfer {table} {n} to {(len(self.spread) + n) % NODES + 1}")
            self.spread.add(table)


class Outcome(NamedTuple):
    schedule: Schedule
    trace: list[Rest]
    found: Difference | None
    explanation: str = ""

    def verdict(self) -> str:
        """One of `EXPLAINED`, or else a description that equal differences are likely to share."""
        if not (found := self.found):
            return "alike"
        if self.explanation:
            return self.explanation
        if found.session == FINAL:
            return "other final rows"
        sql = self.schedule.steps[last_statement(self.schedule.steps, found.session)].text
        verb = "upsert" if "ON CONFLICT" in sql else "locking read" if " FOR " in sql else sql.split()[0]
        want, got = ending(found.want), ending(found.got)
        got = "no answer" if found.kind == "hangs" else "other rows" if got == want else got
        return f"{verb} at {self.schedule.clients[found.session].level}: {got} instead of {want}"

    def __str__(self) -> str:
        if not self.found:
            return self.schedule.show(self.trace)
        return f"{self.schedule.show(self.trace[: self.found.at + 1])}\n-- {self.found}"


class Worker:
    """Runs one schedule at a time, in a database of its own on each server."""

    def __init__(self, postgres_port: int, ports: list[int], name: str) -> None:
        self.theirs = Database([postgres_port], name, LEVELS[0], **POSTGRES_SETTINGS)
        self.ours = Database(ports, name)
        self.counts: collections.Counter[str] = collections.Counter()
        self.shards = Shards(self.ours, self.counts)

    def close(self) -> None:
        self.shards.session.close()
        self.theirs.close()
        self.ours.close()

    def generate(self, seed: int, families: list[str]) -> Outcome:
        rng = random.Random(seed)
        family, levels = rng.choice(families), rng.choice([LEVELS[:1], LEVELS[:1], LEVELS[1:], LEVELS])
        clients = {
            name: Client(rng.randint(1, NODES), rng.choice(["simple", "extended"]), rng.choice(levels))
            for name in "abcd"[: rng.randint(2, 4)]
        }
        if family == "cursor":
            clients["a"] = clients["a"]._replace(level=RETRIED)
        statements = Statements(rng, FAMILIES[family])
        return self.run(Schedule(family, clients, statements.rows(), []), statements)

    def run(self, schedule: Schedule, statements: Statements | None = None, hasty: bool = False) -> Outcome:
        """Runs the schedule's own steps, or draws them if `statements` is given."""
        tables = FAMILIES[schedule.family].tables
        with self.theirs.prepared(schedule) as sessions:
            recorder = Recorder(sessions, self.theirs.monitors[0])
            determined = Determined(recorder, schedule.clients)
            for step in draw_steps(statements, schedule.clients, recorder) if statements else schedule.steps:
                determined.run(step)
            trace = determined.finish([*tables, *["wide"] * (schedule.family == "layout")])
        self.theirs.note_ddl(schedule, trace)
        with self.ours.prepared(schedule) as sessions:
            for table in tables:
                self.shards.prepare(table)
            found = Follower(sessions, self.ours.monitors, hasty).follow(trace, self.shards.change)
        self.ours.note_ddl(schedule, trace)
        self.shards.spread -= {rest.step.text.removeprefix("TRUNCATE ") for rest in trace}
        steps = [rest.step for rest in trace[: found.at + 1 if found else None] if rest.step.session != FINAL]
        schedule = replace(schedule, steps=steps)
        return Outcome(schedule, trace, found, explain(self.theirs, schedule, found) if found else "")

    def shrink(self, outcome: Outcome) -> Outcome:
        """Removes sessions, steps and rows for as long as the same kind of difference remains."""
        deadline, best, tried = time.monotonic() + SHRINK_SECONDS_MAX, outcome, set()
        candidates = reductions(best.schedule)
        while time.monotonic() < deadline and (smaller := next(candidates, None)):
            if repr(smaller) not in tried:
                tried.add(repr(smaller))
                attempt = self.run(smaller, hasty=True)
                if attempt.verdict() == best.verdict() and size(attempt.schedule) < size(best.schedule):
                    best, candidates = attempt, reductions(attempt.schedule)
        confirmed = self.run(best.schedule)
        return confirmed if confirmed.verdict() == outcome.verdict() else outcome


def size(schedule: Schedule) -> int:
    return len(schedule.clients) + len(schedule.rows) + len(schedule.steps)


def reductions(schedule: Schedule) -> Iterator[Schedule]:
    steps, rows = schedule.steps, schedule.rows
    for name in schedule.clients:
        clients = {other: client for other, client in schedule.clients.items() if other != name}
        yield replace(schedule, clients=clients, steps=[step for step in steps if step.session != name])
    for length in 8, 3, 1:
        for at in range(0, len(steps), length):
            yield replace(schedule, steps=steps[:at] + steps[at + length :])
    for at in reversed(range(len(rows))):
        if not FAMILIES[schedule.family].references or "_child" in rows[at] or "_child" not in rows[-1]:
            yield replace(schedule, rows=rows[:at] + rows[at + 1 :])


class Campaign:
    """Deals seeds to workers, and collects what they find."""

    def __init__(self, args: argparse.Namespace, postgres_port: int, ports: list[int]) -> None:
        self.args, self.postgres_port, self.ports = args, postgres_port, ports
        self.seeds = iter(range(args.seed, args.seed + args.seeds))
        self.names = (f"schedules_{n}" for n in itertools.count())
        self.lock, self.stopped = threading.Lock(), False
        self.counts: collections.Counter[str] = collections.Counter()
        self.verdicts: dict[str, list[int]] = collections.defaultdict(list)

    def work(self) -> None:
        while not self.stopped:
            with self.lock:
                name = next(self.names)
            with contextlib.closing(Worker(self.postgres_port, self.ports, name)) as worker:
                for _ in range(SCHEDULES_PER_DATABASE):
                    if self.stopped or (seed := next(self.seeds, None)) is None:
                        return
                    try:
                        self.check(worker, seed)
                    except Failure as error:
                        self.verdicts["the harness's own statement failed"].append(seed)
                        print(f"-- seed {seed}: {error}\n", flush=True)
                        break

    def check(self, worker: Worker, seed: int) -> None:
        outcome = worker.generate(seed, self.args.family or list(FAMILIES))
        if outcome.explanation in RACES and worker.run(outcome.schedule).found:
            outcome = outcome._replace(explanation="")  # A race does not repeat itself.
        verdict, compared = outcome.verdict(), outcome.trace[: outcome.found.at if outcome.found else None]
        with self.lock:
            self.counts.update(worker.counts)
            self.counts["steps"] += len(compared)
            self.counts["waits"] += sum(rest.step.session in rest.waits for rest in compared)
            self.counts["errors"] += sum(bool(a.state) for rest in compared for a in rest.answers.values())
            self.verdicts[verdict].append(seed)
            number = len(self.verdicts[verdict])
        if verdict not in EXPLAINED and number <= self.args.examples:
            shrunk = worker.shrink(outcome)
            print(f"-- seed {seed}: {verdict}\n{shrunk}\n", flush=True)
        worker.counts.clear()

    def check_online_ddl(self, seed: int) -> None:
        try:
            self.counts["steps beside online DDL"] += run_round(seed, self.postgres_port, self.ports)
        except Failure as error:
            self.verdicts["a round of online DDL"].append(seed)
            print(f"-- online DDL, seed {seed}: {error}\n", flush=True)

    def report(self) -> bool:
        """Prints the totals, and returns whether a schedule differs."""
        total = sum(map(len, self.verdicts.values()))
        explained = {verdict: len(self.verdicts.pop(verdict, [])) for verdict in EXPLAINED}
        for verdict, seeds in sorted(self.verdicts.items(), key=lambda item: -len(item[1])):
            print(f"{len(seeds)} x {verdict}; seeds", *seeds[:5])
        print("compared:", ", ".join(f"{n} {what}" for what, n in sorted(self.counts.items())))
        print(
            f"{total} schedules:",
            *(f"{n} {verdict}," for verdict, n in explained.items()),
            total - sum(explained.values()),
            "differ",
        )
        return bool(self.verdicts)


def main() -> bool:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=200, help="how many")
    parser.add_argument("--online", type=int, default=len(TABLES), help="how many rounds of online DDL")
    parser.add_argument("--jobs", type=int, default=4, help="how many schedules run at once")
    parser.add_argument("--family", choices=FAMILIES, action="append", help="use only these tables")
    parser.add_argument(
        "--examples", type=int, default=1, help="how many schedules to print per kind of difference"
    )
    parser.add_argument(
        "--replay", type=Path, nargs="+", metavar="FILE", help="run printed schedules instead"
    )
    args = parser.parse_args()
    with postgres() as postgres_port, cluster(NODES) as ports:
        with contextlib.closing(Session(ports[0], "postgres")) as session:
            session.must("SET CLUSTER SETTING merge_after = '10s'")
        if args.replay:
            with contextlib.closing(Worker(postgres_port, ports, "replay")) as worker:
                texts = [
                    text
                    for path in args.replay
                    for text in re.split(r"(?m)^(?=\s*family:)", path.read_text())
                ]
                outcomes = [worker.run(Schedule.parse(text)) for text in texts if "family:" in text]
            print(*(f"-- {outcome.verdict()}\n{outcome}" for outcome in outcomes), sep="\n\n")
            return any(outcome.verdict() not in EXPLAINED for outcome in outcomes)
        campaign = Campaign(args, postgres_port, ports)
        with ThreadPoolExecutor(args.jobs) as pool:
            try:
                for job in [pool.submit(campaign.work) for _ in range(args.jobs)]:
                    job.result()
            finally:
                campaign.stopped = True
        for seed in range(args.seed, args.seed + args.online):
            campaign.check_online_ddl(seed)
        return campaign.report()


if __name__ == "__main__":
    sys.exit(main())
