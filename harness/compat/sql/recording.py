"""A schedule of schedules.py, its tables and sessions on a server, and PostgreSQL's answers to it.

These cases are avoided, mostly because PostgreSQL's own answer is not determined:

- If two waiting statements would be woken together and then race, the later one is cancelled.
- While a statement that visits several rows waits, the others only read or end their transactions.
- FOR KEY SHARE may wait despite NOWAIT or SKIP LOCKED while PostgreSQL locks the newer versions of a row. The
  schedule then ends before that step.
- LOCK .. NOWAIT does not run while a statement waits for a table. PostgreSQL 15 would refuse it even if the
  waiter waits for the same session.
- At REPEATABLE READ, only reads run outside blocks. Isochrone runs such a statement again where PostgreSQL
  reports 40001. The level `RETRIED` tests that with statements for which READ COMMITTED has the same effect.
- Beside table locks and DDL, no foreign key is NULL. PostgreSQL would lock the parent although it reads nothing.
- The table whose rows sessions keep is altered only outside blocks, and those rows are not read while that
  waits. PostgreSQL refuses to alter it under the session's own cursor, and waits to look up its row type.
"""

import contextlib
import itertools
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from harness.compat.sql.interleave import Recorder, Rest, Session, Step, abandon
from harness.compat.sql.workload import (
    FAMILIES,
    is_ddl,
    is_of_cursor,
    is_read,
    undo_ddl,
    visits_several_rows,
)

NODES = 3
LEVELS = ["read committed", "repeatable read"]
# Such a session runs single statements, at REPEATABLE READ on Isochrone and at READ COMMITTED on PostgreSQL.
RETRIED = "retried"
FINAL = "final"  # The session that reads the final rows.
KEY_SHARE_AT_ONCE = re.compile("FOR KEY SHARE.* (NOWAIT|SKIP LOCKED)")
AVOIDS_TABLE_WAITS = re.compile("MODE NOWAIT$|^FETCH|^MOVE|FROM kept")
ENDS = ("COMMIT", "ROLLBACK")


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
        harmless = step.text in ENDS or is_read(step.text) or is_of_cursor(step.text)
        alone = self.recorder.sessions[step.session].idle and step.text != "BEGIN"
        if step.session in self.repeatable and alone and not harmless:
            return False
        if "ALTER TABLE wide" in step.text and not alone:
            return False
        if AVOIDS_TABLE_WAITS.search(step.text) and any(wait.event == "relation" for wait in waits.values()):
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


class Database:
    """A database on one server, whose connections and tables serve many schedules."""

    def __init__(self, ports: list[int], name: str, retried_level: str = LEVELS[1], **settings: str) -> None:
        self.levels = {RETRIED: retried_level}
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
        if family.reset:
            monitor.must(family.reset)
        order = family.tables[::-1] if family.references else family.tables
        monitor.must("; ".join([f"DELETE FROM {table}" for table in order] + schedule.rows))
        sessions = {}
        for name, client in {**schedule.clients, FINAL: Client(NODES, "simple", LEVELS[0])}.items():
            port = self.ports[(client.node - 1) % len(self.ports)]
            if (key := (name, port, client.level)) not in self.pool:
                level = self.levels.get(client.level, client.level)
                self.pool[key] = Session(port, self.name, default_transaction_isolation=level, **self.settings)
            sessions[name] = self.pool[key]
            sessions[name].extended = client.protocol == "extended"
        try:
            yield sessions
        finally:
            cancelled = [key for key, session in self.pool.items() if session.busy]
            abandon(sessions.values())
            for session in sessions.values() if family.reset else ():
                session.ask("CLOSE ALL")
                session.ask("DISCARD TEMP")
            for key in cancelled:  # A late cancel request must not meet the next schedule.
                self.pool.pop(key).close()

    def note_ddl(self, schedule: Schedule, trace: list[Rest]) -> None:
        if any(is_ddl(rest.step.text) for rest in trace):
            self.altered.update(FAMILIES[schedule.family].tables)
