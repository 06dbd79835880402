"""The known differences from PostgreSQL, for schedules.py. ADR 46 gives their reasons.

A difference is not excused by its looks. Its schedule runs on PostgreSQL again, without the suspected cause,
and PostgreSQL must then do what Isochrone did.
"""

import contextlib
import re
from collections.abc import Callable, Iterator

from harness.compat.sql.interleave import Answer, Difference, Recorder, Session, Step
from harness.compat.sql.recording import ENDS, FINAL, Database, Determined, Schedule
from harness.compat.sql.workload import FAMILIES, is_ddl, other_orders, weaken


def answer_of(session: Session) -> Answer | None:
    """None if the statement waits, or was cancelled because its wait would end in a race."""
    return None if session.busy or session.answer.state == "57014" else session.answer


def ending(answer: Answer | None) -> str:
    return answer.state or "success" if answer else "wait"


def last_statement(steps: list[Step], session: str) -> int:
    return max(n for n, step in enumerate(steps) if step.session == session and step.action == "run")


class Case:
    """A schedule up to its first difference."""

    def __init__(self, postgres: Database, schedule: Schedule, found: Difference) -> None:
        self.postgres, self.schedule, self.family = postgres, schedule, FAMILIES[schedule.family]
        self.session, self.want, self.got, self.steps = found.session, found.want, found.got, schedule.steps
        at = last_statement(self.steps, self.session)
        self.before, self.step, self.after = self.steps[:at], self.steps[at], self.steps[at + 1 :]

    @contextlib.contextmanager
    def rerun(self, steps: list[Step], name: str = "") -> Iterator[Session]:
        """Yields one of PostgreSQL's sessions as it is after the steps: by default the one that differs."""
        with self.postgres.prepared(self.schedule) as sessions:
            determined = Determined(Recorder(sessions, self.postgres.monitors[0]), self.schedule.clients)
            for step in steps:
                determined.run(step)
            self.postgres.note_ddl(self.schedule, determined.recorder.trace)
            yield sessions[name or self.session]

    def answer(self, steps: list[Step], name: str = "") -> Answer | None:
        with self.rerun(steps, name) as session:
            return answer_of(session)

    def step_before(self) -> tuple[Step, list[Step]]:
        """The step before the statement, and the other steps. BEGIN does not count: it takes no round trip."""
        at = max((n for n, step in enumerate(self.before) if step.text != "BEGIN"), default=0)
        return self.before[at], [*self.before[:at], *self.before[at + 1 :], self.step]

    def is_alike_with(self, change: str, undo: str) -> bool:
        """Whether PostgreSQL answers as Isochrone did under another schema."""
        self.postgres.monitors[0].must(change)
        try:
            return self.answer(self.steps) == self.got
        finally:
            self.postgres.monitors[0].must(undo)


def visits_in_another_order(case: Case) -> bool:
    """A statement over several rows fails or waits as in Isochrone if it visits another row first."""
    return "success" not in (ending(case.want), ending(case.got)) and any(
        ending(case.answer([*case.before, Step(case.session, sql), *case.after])) == ending(case.got)
        for sql in other_orders(case.step.text)
    )


def sees_twins(case: Case) -> bool:
    """At REPEATABLE READ, PostgreSQL shows the session two rows with one key before the statement."""
    if case.schedule.clients[case.session].level != "repeatable read":
        return False
    with case.rerun(case.before) as session:
        if session.idle or session.busy or session.ask("SET LOCAL lock_timeout = 50").state:
            return False
        answers = [
            session.ask(f"SELECT id FROM {t} GROUP BY id HAVING count(*) > 1") for t in case.family.tables
        ]
        return any(not answer.state and answer.rows for answer in answers)


def locks_for_actions(case: Case) -> bool:
    """Writes to a parent lock the child table, even if no referential action runs."""
    if "CASCADE" not in case.family.create:
        return False
    parent, child = case.family.tables
    trigger = f"""
        CREATE FUNCTION lock_child() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN LOCK {child} IN ROW EXCLUSIVE MODE; RETURN NULL; END';
        CREATE TRIGGER lock_child BEFORE DELETE OR UPDATE OF {case.family.references} ON {parent}
            EXECUTE FUNCTION lock_child()"""
    if case.is_alike_with(trigger, "DROP FUNCTION lock_child CASCADE"):
        return True
    # Unlike a trigger, Isochrone waits for that lock before it takes the statement's snapshot.
    is_locked = any(child in s.text and (is_ddl(s.text) or s.text.startswith("LOCK")) for s in case.before)
    has_waited = is_locked and parent in case.step.text and bool(case.after)
    return has_waited and case.answer([*case.before, *case.after, case.step]) == case.got


def shares_updated_row(case: Case) -> bool:
    """FOR KEY SHARE meets a row that was updated under its strongest lock, but has kept its keys."""
    if ending(case.want) == "40001":
        weakened = [s if s.session == case.session else s._replace(text=weaken(s.text)) for s in case.steps]
        return case.answer(weakened) == case.got
    has_waited = bool("KEY SHARE" in case.step.text and case.after and case.want and case.got)
    return has_waited and case.answer([*case.steps, case.step]) == case.got


def checks_updated_child_again(case: Case) -> bool:
    """PostgreSQL locks the parent at a transaction's second update of a child, although its key stays."""
    child = case.family.tables[1]
    check = f"tgrelid = '{child}'::regclass AND tgfoid = '\"RI_FKey_check_upd\"'::regproc"

    def fire_when(condition: str) -> str:
        """The internal trigger gets the condition of a passing one."""
        return f"""
            CREATE TRIGGER model AFTER UPDATE ON {child} FOR EACH ROW WHEN ({condition})
                EXECUTE FUNCTION suppress_redundant_updates_trigger();
            UPDATE pg_trigger SET tgqual = (SELECT tgqual FROM pg_trigger WHERE tgname = 'model') WHERE {check};
            DROP TRIGGER model ON {child}"""

    # That second check also stands in for a deferred first one, and a missed orphan must not be excused.
    may_apply = bool(case.family.references) and ending(case.want) != "23503"
    return may_apply and case.is_alike_with(fire_when("OLD.u IS DISTINCT FROM NEW.u"), fire_when("true"))


def checks_moved_child(case: Case) -> bool:
    """Without an index on the foreign key, a child that gets another primary key locks its parent."""
    parent, child = case.family.tables
    trigger = f"""
        CREATE FUNCTION lock_parent() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
            PERFORM FROM {parent} WHERE {case.family.references} = NEW.u FOR KEY SHARE; RETURN NULL; END';
        CREATE TRIGGER lock_parent AFTER UPDATE ON {child} FOR EACH ROW WHEN (OLD.id <> NEW.id)
            EXECUTE FUNCTION lock_parent()"""
    is_unindexed = bool(case.family.references) and "INDEX" not in case.family.create
    return is_unindexed and case.is_alike_with(trigger, "DROP FUNCTION lock_parent CASCADE")


def fails_earlier(case: Case) -> bool:
    """PostgreSQL waits first, and then reports Isochrone's error whether the others commit or not."""
    others = [name for name in case.schedule.clients if name != case.session]
    return (
        case.want is None
        and ending(case.got) not in ("success", "wait")
        and all(
            case.answer([*case.steps, *(Step(name, end) for name in others * len(others))]) == case.got
            for end in ("COMMIT", "ROLLBACK")
        )
    )


def wakes_at_savepoint(case: Case) -> bool:
    """PostgreSQL's waiter misses a rollback to a savepoint, but gets the row when it asks again."""
    if case.want or not case.after or not any(step.text == "SAVEPOINT s" for step in case.before):
        return False
    mark, back = (Step(case.session, f"{verb} again") for verb in ("SAVEPOINT", "ROLLBACK TO"))
    cancel = Step(case.session, "", "cancel")
    return case.answer([*case.before, mark, case.step, *case.after, cancel, back, case.step]) == case.got


def loses_a_name(case: Case) -> bool:
    """The second of two creations of one name gets the error that PostgreSQL gives if it comes later."""
    is_race = (ending(case.want), ending(case.got)) == ("23505", "42P07")
    return is_race and case.answer([*case.steps, Step(case.session, "ROLLBACK"), case.step]) == case.got


def overtakes_a_release(case: Case) -> bool:
    """NOWAIT or SKIP LOCKED meets a row lock that the step before has released at another node."""
    if case.after or not case.before or not re.search(" FOR .*(NOWAIT|SKIP LOCKED)", case.step.text):
        return False
    (last, others), clients = case.step_before(), case.schedule.clients
    return (
        last.text.startswith(ENDS)
        and clients[last.session].node != clients[case.session].node
        and case.answer(others) == case.got
    )


def overtakes_a_request(case: Case) -> bool:
    """A statement does not queue behind a table lock that the step before has asked for at another node."""
    if case.want or case.after or not case.before:
        return False
    (last, others), clients = case.step_before(), case.schedule.clients
    if not is_ddl(last.text) and not last.text.startswith("LOCK"):
        return False
    is_waiting = case.answer(case.before, last.session) is None
    is_remote = clients[last.session].node != clients[case.session].node
    return is_waiting and is_remote and case.answer(others) == case.got


# These depend on the timing of messages, so they must not happen again when their schedule is repeated.
RACES = ("release", "request")
EXPLANATIONS: dict[str, Callable[[Case], bool]] = {
    "order": visits_in_another_order,
    "twin": sees_twins,
    "action": locks_for_actions,
    "share": shares_updated_row,
    "recheck": checks_updated_child_again,
    "move": checks_moved_child,
    "early": fails_earlier,
    "savepoint": wakes_at_savepoint,
    "name": loses_a_name,
    "release": overtakes_a_release,
    "request": overtakes_a_request,
}


def explain(postgres: Database, schedule: Schedule, found: Difference) -> str:
    """The name of a known difference, or an empty text."""
    if found.kind == "victim":
        return "victim"
    if found.kind == "hangs" or found.session == FINAL:
        return ""
    case = Case(postgres, schedule, found)
    return next((name for name, holds in EXPLANATIONS.items() if holds(case)), "")
