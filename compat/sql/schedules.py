#!/usr/bin/env python3
"""Runs random schedules of concurrent sessions on three Isochrone nodes and on a live PostgreSQL.

A seed gives one schedule: two to four sessions at READ COMMITTED or REPEATABLE READ, whose statements come
from workload.py. Between statements, shards split and their leaders move. Compared are the rows, tag and
SQLSTATE of each statement, which statements wait after each step, and the final rows. A schedule that differs
is shrunk, and printed as a file for --replay.

These cases are avoided, mostly because PostgreSQL's own answer is not determined:

- If two waiting statements would be woken together and then race, the later one is cancelled.
- While a statement that visits several rows waits, the others only read or end their transactions.
- FOR KEY SHARE may wait despite NOWAIT or SKIP LOCKED while PostgreSQL locks the newer versions of a row. The
  schedule then ends before that step.
- LOCK .. NOWAIT does not run while a statement waits for a table. PostgreSQL 15 would refuse it even if the
  waiter waits for the same session.
- At REPEATABLE READ, only reads run outside blocks. Isochrone runs such a statement again where PostgreSQL
  reports 40001.
- Beside table locks and DDL, no foreign key is NULL. PostgreSQL would lock the parent although it reads nothing.

These cases end the comparison of a schedule, and are counted:

- "victim": both servers break a deadlock at the same step, but fail different sessions. Isochrone runs its
  victim again if that is the first statement of a transaction.
- "order": a statement that visits several rows fails or waits on both servers, but not alike, and PostgreSQL
  does what Isochrone did when it is made to visit another of the rows first.
- "twin": at REPEATABLE READ, a session has inserted a key whose earlier row was deleted after its snapshot.
  PostgreSQL then shows it both rows, and Isochrone only its own.
- "action": a write to a parent locks the table that its referential actions may change, even if none runs.
  PostgreSQL does what Isochrone did when a trigger takes that lock.
- "share": FOR KEY SHARE meets a row that was both locked FOR UPDATE and updated, and has kept its keys. At
  REPEATABLE READ, PostgreSQL fails with 40001, and does what Isochrone did when that lock is FOR NO KEY UPDATE.
  At READ COMMITTED, Isochrone's waiter gets the new version, which PostgreSQL gives only when asked again.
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
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from cluster import cluster
from interleave import (
    Answer,
    Difference,
    Failure,
    Follower,
    Recorder,
    Rest,
    Session,
    Step,
    abandon,
)
from servers import postgres
from workload import (
    FAMILIES,
    KEYS,
    Statements,
    is_ddl,
    is_read,
    other_orders,
    undo_ddl,
    visits_several_rows,
    weaken,
)

NODES = 3
LEVELS = ["read committed", "repeatable read"]
FINAL = "final"  # The session that reads the final rows.
SCHEDULES_PER_DATABASE = 1000  # Old row versions and dropped columns pile up.
SHRINK_SECONDS_MAX = 60
EXPLAINED = ("alike", "victim", "order", "twin", "action", "share")
KEY_SHARE_AT_ONCE = re.compile("FOR KEY SHARE.* (NOWAIT|SKIP LOCKED)")
ENDS = ("COMMIT", "ROLLBACK")
# Index scans make PostgreSQL visit rows in key order, as Isochrone does.
POSTGRES_SETTINGS = {"deadlock_timeout": "5ms", "enable_seqscan": "off", "enable_bitmapscan": "off"}


class Client(NamedTuple):
    node: int
    protocol: str
    level: str


@dataclass(frozen=True)
class Schedule:
    family: str
    clients: dict[str, Client]
    rows: list[str]
    steps: list[Step]

    @staticmethod
    def parse(text: str) -> "Schedule":
        family, clients, rows, steps = "", {}, [], []
        for head, rest in re.findall(r"(?m)^\s*(\w+): (.*?)\s*(?:--.*)?$", text):
            if head == "family":
                family = rest
            elif head == "session":
                name, node, protocol, level = rest.split(", ")
                clients[name] = Client(int(node.removeprefix("node ")), protocol, level)
            elif head == "setup":
                rows.append(rest)
            elif head == "cancel":
                steps.append(Step(rest, "", "cancel"))
            else:
                steps.append(Step("", rest, "shards") if head == "shards" else Step(head, rest))
        return Schedule(family, clients, rows, steps)

    def show(self, trace: list[Rest]) -> str:
        """The file that `parse` reads, with PostgreSQL's answers as comments."""
        lines = [f"family: {self.family}"]
        lines += [
            f"session: {name}, node {c.node}, {c.protocol}, {c.level}" for name, c in self.clients.items()
        ]
        lines += [f"setup: {row}" for row in self.rows]
        for step, answers, waits in trace:
            line = (
                f"{step.session}: {step.text}"
                if step.action == "run"
                else f"{step.action}: {step.session}{step.text}"
            )
            notes = ["waits"] if step.session in waits else []
            notes += [
                f"{name} gets " * (name != step.session) + str(answer)
                for name, answer in answers.items()
                if not step.text.startswith(str(answer))
            ]
            lines.append(line + "  -- " * bool(notes) + "; ".join(notes))
        return "\n".join(lines)


class Determined:
    """Records a schedule on PostgreSQL, and avoids the cases in which its answers depend on chance."""

    def __init__(self, recorder: Recorder, clients: dict[str, Client]) -> None:
        self.recorder = recorder
        self.repeatable = {name for name, client in clients.items() if client.level == "repeatable read"}
        self.last: dict[str, str] = {}  # The last statement of each session, oldest first.
        self.commits: dict[str, bool] = {}  # Whether that statement ends by committing.
        self.cut = False  # Whether the schedule has ended early.

    def admits(self, step: Step) -> bool:
        waits = self.recorder.waits
        if step.action != "run":
            return step.action == "shards" or step.session in waits
        harmless = step.text in ENDS or is_read(step.text)
        alone = self.recorder.sessions[step.session].idle and step.text != "BEGIN"
        if step.session in self.repeatable and alone and not harmless:
            return False
        if step.text.endswith("MODE NOWAIT") and any(wait.event == "relation" for wait in waits.values()):
            return False
        return step.session not in waits and (
            harmless or not any(visits_several_rows(self.last[w]) for w in waits)
        )

    def run(self, step: Step) -> None:
        if self.cut or not self.admits(step):
            return
        if step.action == "run":
            self.last.pop(step.session, None)
            self.last[step.session] = step.text
            self.commits[step.session] = step.text == "COMMIT" or self.recorder.sessions[step.session].idle
        self.record(step)
        while not self.cut and (later := self.racing()):
            self.record(Step(later, "", "cancel"))

    def record(self, step: Step) -> None:
        self.recorder.run(step)
        for name, wait in self.recorder.waits.items():
            self.cut |= wait.event != "relation" and bool(KEY_SHARE_AT_ONCE.search(self.last[name]))
        if self.cut:
            self.recorder.trace.pop()

    def racing(self) -> str | None:
        waits = self.recorder.waits
        for a, b in itertools.combinations([name for name in self.last if name in waits], 2):
            queued = any(waits[x].event == "tuple" and y in waits[x].blockers for x, y in [(a, b), (b, a)])
            together = queued or set(waits[a].blockers) & set(waits[b].blockers)
            if together and not self.unaffected(a, b) and not self.unaffected(b, a):
                return b
        return None

    def unaffected(self, name: str, other: str) -> bool:
        """Whether it cannot matter which of two woken statements goes on first, because of what one is."""
        sees_nothing = not self.commits[other] or is_read(self.last[other])
        return self.last[name].startswith("LOCK") or is_read(self.last[name]) and sees_nothing

    def finish(self, tables: Iterable[str]) -> list[Rest]:
        sessions = self.recorder.sessions
        while not self.cut and (names := [name for name, s in sessions.items() if not s.idle and not s.busy]):
            self.run(Step(names[0], "COMMIT"))
        for table in tables:
            self.run(Step(FINAL, f"SELECT * FROM {table}"))
        return self.recorder.trace


def draw_steps(rng: random.Random, statements: Statements, recorder: Recorder) -> Iterator[Step]:
    """Draws each step for a session that PostgreSQL does not keep waiting."""
    savepoints: dict[str, int] = collections.defaultdict(int)
    savepoint_share, shard_share = rng.choice([0, 0, 0.25]), rng.choice([0, 0, 0, 0.1])
    for _ in range(rng.randint(16, 36)):
        name = rng.choice(
            [name for name in recorder.sessions if name not in recorder.waits and name != FINAL]
        )
        session = recorder.sessions[name]
        if rng.random() < shard_share:
            place = f"{rng.choice(statements.family.tables)} {statements.key()}"
            changes = [f"transfer {place} to {rng.randint(1, NODES)}", f"split {place}", f"unsplit {place}"]
            yield Step("", rng.choices(changes, [6, 1, 1])[0], "shards")
        if session.idle:
            savepoints[name] = 0
            sql = "BEGIN" if rng.random() < 0.8 else statements.draw()
        elif session.failed:
            sql = "ROLLBACK TO s" if savepoints[name] else rng.choice(ENDS)
        elif rng.random() < (0.35 if recorder.waits else 0.15):
            sql = "COMMIT" if rng.random() < 0.8 else "ROLLBACK"
        elif rng.random() < savepoint_share:
            sql = rng.choice(
                ["SAVEPOINT s", *["ROLLBACK TO s", "ROLLBACK TO s", "RELEASE s"] * bool(savepoints[name])]
            )
        else:
            sql = statements.draw()
        before = len(recorder.trace)
        yield Step(name, sql)
        if len(recorder.trace) > before:
            savepoints[name] += {"SAVEPOINT s": 1, "RELEASE s": -1}.get(sql, 0)


class Database:
    """A database on one server, whose connections and tables serve many schedules."""

    def __init__(self, ports: list[int], name: str, **settings: str) -> None:
        self.ports, self.name, self.settings = ports, name, settings
        self.administer(f"CREATE DATABASE {name}")
        self.monitors = [Session(port, name, lock_timeout="20s") for port in ports]
        self.pool: dict[tuple[str, int, str], Session] = {}
        self.created: set[str] = set()
        self.altered: set[str] = set()

    def administer(self, sql: str) -> None:
        with contextlib.closing(Session(self.ports[0], "postgres")) as session:
            session.must(sql)

    def close(self) -> None:
        for session in [*self.pool.values(), *self.monitors]:
            session.close()
        self.administer(f"DROP DATABASE {self.name} WITH (FORCE)")

    @contextlib.contextmanager
    def prepared(self, schedule: Schedule) -> Iterator[dict[str, Session]]:
        """Resets the tables, and yields the schedule's sessions."""
        family, monitor = FAMILIES[schedule.family], self.monitors[0]
        if schedule.family not in self.created:
            monitor.must(family.create)
            self.created.add(schedule.family)
        for table in sorted(self.altered):
            monitor.must(undo_ddl(table))
        self.altered.clear()
        order = family.tables[::-1] if family.references else family.tables
        monitor.must("; ".join([f"DELETE FROM {table}" for table in order] + schedule.rows))
        sessions = {}
        for name, client in {**schedule.clients, FINAL: Client(NODES, "simple", LEVELS[0])}.items():
            port = self.ports[(client.node - 1) % len(self.ports)]
            if (key := (name, port, client.level)) not in self.pool:
                self.pool[key] = Session(
                    port, self.name, default_transaction_isolation=client.level, **self.settings
                )
            sessions[name] = self.pool[key]
            sessions[name].extended = client.protocol == "extended"
        try:
            yield sessions
        finally:
            cancelled = [key for key, session in self.pool.items() if session.busy]
            abandon(sessions.values())
            for key in cancelled:  # A late cancel request must not meet the next schedule.
                self.pool.pop(key).close()

    def note_ddl(self, schedule: Schedule, trace: list[Rest]) -> None:
        if any(is_ddl(rest.step.text) for rest in trace):
            self.altered.update(FAMILIES[schedule.family].tables)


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


def answer_of(session: Session) -> Answer | None:
    """None if the statement waits, or was cancelled because its wait would end in a race."""
    return None if session.busy or session.answer.state == "57014" else session.answer


def ending(answer: Answer | None) -> str:
    return answer.state or "success" if answer else "wait"


def last_statement(steps: list[Step], session: str) -> int:
    return max(n for n, step in enumerate(steps) if step.session == session and step.action == "run")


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
        self.theirs, self.ours = Database([postgres_port], name, **POSTGRES_SETTINGS), Database(ports, name)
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
        statements = Statements(rng, FAMILIES[family])
        return self.run(Schedule(family, clients, statements.rows(), []), statements)

    def run(self, schedule: Schedule, statements: Statements | None = None, hasty: bool = False) -> Outcome:
        """Runs the schedule's own steps, or draws them if `statements` is given."""
        tables = FAMILIES[schedule.family].tables
        with self.theirs.prepared(schedule) as sessions:
            recorder = Recorder(sessions, self.theirs.monitors[0])
            determined = Determined(recorder, schedule.clients)
            for step in draw_steps(statements.rng, statements, recorder) if statements else schedule.steps:
                determined.run(step)
            trace = determined.finish(tables)
        self.theirs.note_ddl(schedule, trace)
        with self.ours.prepared(schedule) as sessions:
            for table in tables:
                self.shards.prepare(table)
            found = Follower(sessions, self.ours.monitors, hasty).follow(trace, self.shards.change)
        self.ours.note_ddl(schedule, trace)
        self.shards.spread -= {rest.step.text.removeprefix("TRUNCATE ") for rest in trace}
        steps = [rest.step for rest in trace[: found.at + 1 if found else None] if rest.step.session != FINAL]
        schedule = replace(schedule, steps=steps)
        return Outcome(schedule, trace, found, self.explain(schedule, found) if found else "")

    def explain(self, schedule: Schedule, found: Difference) -> str:
        if found.kind == "victim":
            return "victim"
        if found.kind == "hangs" or found.session == FINAL:
            return ""
        tests = {
            "order": self.depends_on_order,
            "twin": self.sees_twins,
            "action": self.locks_for_actions,
            "share": self.shares_updated_row,
        }
        return next((name for name, holds in tests.items() if holds(schedule, found)), "")

    @contextlib.contextmanager
    def rerun(self, schedule: Schedule, steps: list[Step]) -> Iterator[dict[str, Session]]:
        """Yields PostgreSQL's sessions as they are after the steps."""
        with self.theirs.prepared(schedule) as sessions:
            determined = Determined(Recorder(sessions, self.theirs.monitors[0]), schedule.clients)
            for step in steps:
                determined.run(step)
            self.theirs.note_ddl(schedule, determined.recorder.trace)
            yield sessions

    def sees_twins(self, schedule: Schedule, found: Difference) -> bool:
        """Whether PostgreSQL shows the session two rows with one key before the statement that differs."""
        at = last_statement(schedule.steps, found.session)
        if schedule.clients[found.session].level != "repeatable read":
            return False
        with self.rerun(schedule, schedule.steps[:at]) as sessions:
            session = sessions[found.session]
            if session.idle or session.busy or session.ask("SET LOCAL lock_timeout = 50").state:
                return False
            answers = [
                session.ask(f"SELECT id FROM {table} GROUP BY id HAVING count(*) > 1")
                for table in FAMILIES[schedule.family].tables
            ]
            return any(not answer.state and answer.rows for answer in answers)

    def depends_on_order(self, schedule: Schedule, found: Difference) -> bool:
        """Whether PostgreSQL fails or waits as Isochrone did if it visits another row first."""
        if "success" in (ending(found.want), ending(found.got)):
            return False
        steps, at = schedule.steps, last_statement(schedule.steps, found.session)
        for sql in other_orders(steps[at].text):
            with self.rerun(schedule, [*steps[:at], Step(found.session, sql), *steps[at + 1 :]]) as sessions:
                if ending(answer_of(sessions[found.session])) == ending(found.got):
                    return True
        return False

    def locks_for_actions(self, schedule: Schedule, found: Difference) -> bool:
        """Whether PostgreSQL ends as Isochrone did if writes to the parent always lock the child."""
        family, monitor = FAMILIES[schedule.family], self.theirs.monitors[0]
        if "CASCADE" not in family.create or ending(found.want) == ending(found.got):
            return False
        parent, child = family.tables
        monitor.must(f"""
            CREATE FUNCTION lock_child() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN LOCK {child} IN ROW EXCLUSIVE MODE; RETURN NULL; END';
            CREATE TRIGGER lock_child BEFORE DELETE OR UPDATE OF {family.references} ON {parent}
                EXECUTE FUNCTION lock_child()""")
        try:
            with self.rerun(schedule, schedule.steps) as sessions:
                return ending(answer_of(sessions[found.session])) == ending(found.got)
        finally:
            monitor.must("DROP FUNCTION lock_child CASCADE")

    def shares_updated_row(self, schedule: Schedule, found: Difference) -> bool:
        """Whether it matters only that an update of a row went together with its strongest lock."""
        steps, at = schedule.steps, last_statement(schedule.steps, found.session)
        if ending(found.want) != "40001":
            if "KEY SHARE" not in steps[at].text or at == len(steps) - 1 or not found.want or not found.got:
                return False
            with self.rerun(schedule, [*steps, steps[at]]) as sessions:
                return answer_of(sessions[found.session]) == found.got
        weakened = [s if s.session == found.session else s._replace(text=weaken(s.text)) for s in steps]
        with self.rerun(schedule, weakened) as sessions:
            return answer_of(sessions[found.session]) == found.got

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
        return campaign.report()


if __name__ == "__main__":
    sys.exit(main())
