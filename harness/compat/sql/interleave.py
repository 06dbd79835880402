"""Runs the steps of several sessions in a fixed order, first on PostgreSQL and then on Isochrone.

After each step, `Recorder` lets PostgreSQL come to rest: every session is idle or waits for a lock, and the
waits form no cycle. It notes which steps have ended, with their answers, and which still wait. `follow` sends
the same steps to Isochrone and expects the same state after each. Both ask the server whether a step waits,
so the time limits below matter only when the servers differ.
"""

import select
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from psycopg import OperationalError, pq

ANSWER_SECONDS_MAX = 40.0  # A step that neither ends nor waits for a lock in this time has hung.
WAIT_SECONDS_MAX = 3.0  # A step may wait for a lock this long where PostgreSQL's does not.
DEADLOCK = "40P01"


class Failure(Exception):
    """A statement of the harness itself failed, or a server did not answer."""


class Step(NamedTuple):
    """Runs SQL in a session, cancels what a session runs, or changes Isochrone's shards."""

    session: str
    text: str
    action: Literal["run", "cancel", "shards"] = "run"


@dataclass
class Answer:
    """The tag and rows of each statement of a step, and the error that ended it."""

    results: list[tuple[str, list[list[str | None]]]] = field(default_factory=list)
    state: str | None = None
    message: str = field(default="", compare=False)
    in_block: bool = field(default=False, compare=False)  # Whether a block was open before or after the step.

    @property
    def rows(self) -> list[list[str | None]]:
        return self.results[-1][1]

    def __str__(self) -> str:
        parts = [
            " ".join([tag, *("(" + ",".join("NULL" if v is None else v for v in row) + ")" for row in rows)])
            for tag, rows in self.results
        ]
        return "; ".join(parts + ([f"{self.state} {self.message}"] if self.state else []))[:600]


class Session:
    """A connection whose statements run in the background."""

    def __init__(self, port: int, database: str, **settings: str) -> None:
        options = " ".join(f"-c {name}=" + value.replace(" ", r"\\ ") for name, value in settings.items())
        address = f"host=127.0.0.1 port={port} user=root dbname={database} options='{options}'"
        self.connection = pq.PGconn.connect(f"{address} sslmode=disable".encode())
        if self.connection.status != pq.ConnStatus.OK:
            raise Failure(self.connection.error_message.decode())
        self.connection.notice_handler = lambda _: None
        self.port, self.pid = port, self.connection.backend_pid
        self.extended = False  # Whether to use the extended query protocol.
        self.busy, self.ordered, self.answer = False, False, Answer()
        self.last, self.is_first = (
            "",
            True,
        )  # The last statement, and whether it began its transaction's work.

    @property
    def connected(self) -> bool:
        return self.connection.status == pq.ConnStatus.OK

    @property
    def idle(self) -> bool:
        """Whether the session is outside a transaction, or has lost its connection."""
        return self.connection.transaction_status == pq.TransactionStatus.IDLE or not self.connected

    @property
    def failed(self) -> bool:
        return self.connection.transaction_status == pq.TransactionStatus.INERROR

    def send(self, sql: str) -> None:
        in_block = not self.idle
        self.last, self.is_first = sql, self.idle or self.last == "BEGIN"
        self.ordered = "order by" in sql.lower() and ";" not in sql.rstrip("; \t\n")
        try:
            if self.extended:
                self.connection.send_query_params(sql.encode(), None)
            else:
                self.connection.send_query(sql.encode())
        except OperationalError as error:
            raise Failure(f"{sql}: {error}") from error
        self.busy, self.answer = True, Answer(in_block=in_block)

    def receive(self) -> None:
        """Reads what has arrived, without waiting."""
        try:
            self.connection.consume_input()
            while self.busy and not self.connection.is_busy():
                if (result := self.connection.get_result()) is None:
                    self.busy = False
                    self.answer.in_block |= not self.idle
                else:
                    self.add(result)
        except OperationalError as error:
            self.busy = False
            if not self.answer.state:
                self.answer.state, self.answer.message = "lost", str(error)

    def add(self, result: pq.abc.PGresult) -> None:
        if self.answer.state:  # After a FATAL error, libpq adds one of its own.
            return
        if result.status == pq.ExecStatus.FATAL_ERROR:
            self.answer.state = (result.error_field(pq.DiagnosticField.SQLSTATE) or b"lost").decode()
            self.answer.message = (result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) or b"").decode()
            if self.extended:  # PostgreSQL sends the tag before an implicit commit fails.
                self.answer.results.clear()
            return
        tag = (result.command_status or b"").decode()
        rows = [
            [None if (v := result.get_value(r, c)) is None else v.decode() for c in range(result.nfields)]
            for r in range(0 if tag == "EXPLAIN" else result.ntuples)
        ]
        self.answer.results.append((tag, rows if self.ordered else sorted(rows, key=str)))

    def finish(self, seconds_max: float = ANSWER_SECONDS_MAX) -> Answer:
        deadline = time.monotonic() + seconds_max
        while self.busy:
            if time.monotonic() > deadline:
                raise Failure("no answer")
            receive([self], 1)
        return self.answer

    def ask(self, sql: str, seconds_max: float = ANSWER_SECONDS_MAX) -> Answer:
        self.send(sql)
        try:
            return self.finish(seconds_max)
        except Failure as error:
            raise Failure(f"{error} to {sql}") from error

    def must(self, sql: str, seconds_max: float = ANSWER_SECONDS_MAX) -> Answer:
        if (answer := self.ask(sql, seconds_max)).state:
            raise Failure(f"{answer.state} {answer.message}, in: {' '.join(sql.split())[:120]}")
        return answer

    def cancel(self) -> None:
        self.connection.get_cancel().cancel()

    def close(self) -> None:
        self.connection.finish()


def receive(sessions: Iterable[Session], seconds: float) -> bool:
    """Waits until a busy session has input, and reads it. Returns whether one had."""
    busy = {session.connection.socket: session for session in sessions if session.busy}
    ready = select.select(list(busy), [], [], seconds)[0] if busy else []
    for socket in ready:
        busy[socket].receive()
    return bool(ready)


def abandon(sessions: Iterable[Session]) -> None:
    """Ends the statements and transactions of the sessions, so that their locks are free on return."""
    sessions = list(sessions)
    for session in sessions:
        if session.busy:
            session.cancel()
    for session in sorted(sessions, key=lambda session: session.busy):
        session.finish()
        if not session.idle:
            session.ask("ROLLBACK")


def pauses(first: float) -> Iterator[float]:
    """Growing times to wait for input between two looks at the locks, up to the limit of a step."""
    deadline = time.monotonic() + ANSWER_SECONDS_MAX
    while time.monotonic() < deadline:
        yield first
        first = min(first * 1.5, 0.25)


class Wait(NamedTuple):
    blockers: list[str]
    event: str  # PostgreSQL's wait event, such as `relation` or `tuple`.


class Rest(NamedTuple):
    """PostgreSQL's state after a step, by session: the answers that came, and who waits."""

    step: Step
    answers: dict[str, Answer]
    waits: dict[str, Wait]


def has_cycle(waits: dict[str, Wait]) -> bool:
    left = set(waits)
    while free := {name for name in left if left.isdisjoint(waits[name].blockers)}:
        left -= free
    return bool(left)


class Recorder:
    """Runs steps on PostgreSQL, and keeps the state after each in `trace`."""

    def __init__(self, sessions: dict[str, Session], monitor: Session) -> None:
        self.sessions, self.monitor = sessions, monitor
        self.trace: list[Rest] = []
        self.waits: dict[str, Wait] = {}

    def run(self, step: Step, timeout_seconds: float = 0) -> None:
        """`timeout_seconds` is the time for a step that ends by a timeout of its own."""
        running = set(self.waits)
        if step.action == "run":
            self.sessions[step.session].send(step.text)
            running.add(step.session)
        elif step.action == "cancel":
            self.sessions[step.session].cancel()
            self.sessions[step.session].finish()
        while timeout_seconds and receive([self.sessions[step.session]], timeout_seconds):
            pass
        self.waits = self.settle()
        answers = {name: self.sessions[name].answer for name in sorted(running - set(self.waits))}
        self.trace.append(Rest(step, answers, self.waits))

    def settle(self) -> dict[str, Wait]:
        before = None
        for pause in pauses(0.001):
            while receive(self.sessions.values(), 0 if before else pause):
                before = None
            busy = {name for name, session in self.sessions.items() if session.busy}
            waits = self.look(busy) if busy else {}
            if not busy or waits == before:  # One look is not atomic, so two must agree.
                return waits
            before = waits if set(waits) == busy and not has_cycle(waits) else None
        raise Failure("PostgreSQL does not come to rest")

    def look(self, busy: set[str]) -> dict[str, Wait]:
        names = {str(session.pid): name for name, session in self.sessions.items()}
        rows = self.monitor.must(
            "SELECT pid, pg_blocking_pids(pid) || pg_safe_snapshot_blocking_pids(pid), wait_event "
            f"FROM unnest(ARRAY{[self.sessions[name].pid for name in busy]}) p, pg_stat_get_activity(p)"
        ).rows
        waits = {}
        for pid, pids, event in rows:
            if blockers := sorted({names[p] for p in str(pids).strip("{}").split(",") if p in names}):
                waits[names[str(pid)]] = Wait(blockers, str(event))
        return waits


class Difference(NamedTuple):
    """The first point at which Isochrone departs from the trace."""

    at: int  # The index of the step after which it showed.
    session: str
    kind: Literal["answer", "waits", "does not wait", "hangs", "victim"]
    want: Answer | None  # None stands for a step that has not ended.
    got: Answer | None

    def __str__(self) -> str:
        got = self.got or ("no answer" if self.kind == "hangs" else "waits")
        return f"{self.session}: PostgreSQL: {self.want or 'waits'} | Isochrone: {got}"


class Follower:
    """Runs the steps of a trace on Isochrone."""

    def __init__(
        self, sessions: dict[str, Session], monitors: Sequence[Session], hasty: bool = False
    ) -> None:
        """A hasty follower takes a brief wait for a lock as a difference, which must then be confirmed."""
        self.sessions, self.monitors = sessions, monitors
        self.wait_seconds_max = WAIT_SECONDS_MAX / 10 if hasty else WAIT_SECONDS_MAX

    def follow(self, trace: Sequence[Rest], shards: Callable[[str], None] | None = None) -> Difference | None:
        for at, rest in enumerate(trace):
            if rest.step.action == "run":
                self.sessions[rest.step.session].send(rest.step.text)
            elif rest.step.action == "cancel":
                self.sessions[rest.step.session].cancel()
            elif shards:
                shards(rest.step.text)
            if found := self.compare(at, rest):
                return found
        return None

    def compare(self, at: int, rest: Rest) -> Difference | None:
        """Where PostgreSQL broke a deadlock, Isochrone must break one too, but may fail other sessions.

        It runs a victim again that is the first statement of its transaction.
        """
        theirs = {name for name, answer in rest.answers.items() if answer.state == DEADLOCK}
        involved = {name: self.sessions[name] for name in [*rest.answers, *rest.waits]}

        def ours() -> set[str]:
            return {name for name, session in involved.items() if session.answer.state == DEADLOCK}

        deadline = time.monotonic() + 2 * WAIT_SECONDS_MAX
        while (
            theirs and not ours() and any(s.busy for s in involved.values()) and time.monotonic() < deadline
        ):
            receive(involved.values(), 0.25)
        found = None
        if not theirs or ours() <= theirs:
            found = self.await_answers(at, rest) or self.await_waits(at, rest)
        if theirs and ours() and ours() != theirs:
            name = min(ours() ^ theirs)
            return Difference(at, name, "victim", rest.answers.get(name), involved[name].answer)
        is_broken = not all(session.busy for session in involved.values())
        # After its victim has run again, a third session may close the cycle once more.
        is_rerun = (not ours() or len(involved) > 2) and any(s.is_first for s in involved.values())
        if theirs and found and is_broken and is_rerun:
            return found._replace(kind="victim")
        return found

    def await_answers(self, at: int, rest: Rest) -> Difference | None:
        # Causes come first: the step itself, and then the errors, which release locks.
        for name, want in sorted(rest.answers.items(), key=lambda a: (a[0] != rest.step.session, not a[1].state)):
            session, running_at = self.sessions[name], time.monotonic()
            for pause in pauses(0.1):
                while receive([session], pause):
                    pass
                if not session.busy:
                    break
                if not self.is_blocked(session, self.sessions.values()):
                    running_at = time.monotonic()
                elif time.monotonic() > running_at + self.wait_seconds_max:
                    return Difference(at, name, "waits", want, None)
            if session.busy:
                return Difference(at, name, "hangs", want, None)
            if session.answer != want:
                return Difference(at, name, "answer", want, session.answer)
        return None

    def await_waits(self, at: int, rest: Rest) -> Difference | None:
        for name, wait in rest.waits.items():
            session = self.sessions[name]
            # A wait for a transaction that has just ended is about to end too, and does not count.
            blockers = [
                other
                for key, other in self.sessions.items()
                if key in wait.blockers or not other.idle and other is not session
            ]
            for pause in pauses(0.003):
                while receive([session], pause):
                    pass
                if not session.busy:
                    return Difference(at, name, "does not wait", None, session.answer)
                if self.is_blocked(session, blockers):
                    break
            else:
                return Difference(at, name, "hangs", None, None)
        return None

    def is_blocked(self, session: Session, blockers: Iterable[Session]) -> bool:
        pids = ",".join(str(blocker.pid) for blocker in blockers)
        answer = self.monitors[0].ask(
            f"SELECT pg_isolation_test_session_is_blocked({session.pid}, '{{{pids}}}')"
        )
        if answer.state:  # Earlier releases lack the function, and list a session only at its own node.
            monitor = next(monitor for monitor in self.monitors if monitor.port == session.port)
            answer = monitor.must(
                f"SELECT wait_event_type = 'Lock' FROM pg_stat_activity WHERE pid = {session.pid}"
            )
        return answer.rows == [["t"]]
