"""Makes mistakes, changes the schema, and then undoes the mistakes or restores the tables.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.sql.undo [--seeds 2000] [--nodes 3]

Each seed is a case with a schema of its own. PostgreSQL has a model of it, which gets everything but the
mistakes. A cure must give the model's rows, or be refused and change nothing. It must be refused if the model
violates a constraint, and may be refused only after an action that excuses it. A second undo must fail.
PostgreSQL also subscribes to all tables, and must end up with the same rows.

The cases of a batch share a database and go through their phases together, because the subscriber must catch
up before its schema can change.
"""

import argparse
import collections
import contextlib
import random
import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor

from compat.sql.servers import Answer, Client, cluster, postgres
from harness.compat.sql.undo_cases import DATABASE, RESTORE, SETTINGS, UNDO, Action, Schema

BATCH_CASES = 20
CLUSTER_CASES = 500
THREADS = 4
CATCH_UP_SECONDS_MAX = 120
REFUSALS = ("P0001", "0A000", "55000", "42804", "23")
# A drawn statement may violate a constraint, or name what an earlier one has dropped or made.
MISFITS = ("23", "42P01", "42P07", "42701", "42703", "42710", "0A000")

Rows = collections.Counter[tuple[object, ...]]


class CaseError(Exception):
    """The product has broken a rule."""


def must(client: Client, sql: str) -> list[list[str]]:
    answer = client.ask(sql)
    if answer.state:
        raise CaseError(f"{answer.state} {answer.message}: {sql}")
    return [[(value or b"").decode() for value in row] for row in answer.rows]


def compare(what: str, got: Rows, want: Rows) -> None:
    if got != want:
        raise CaseError(f"{what}: has {list(got - want)!s:.400}, lacks {list(want - got)!s:.400}")


class Case:
    """One seed. Its phases are the methods that Batch.run names."""

    def __init__(self, seed: int, batch: "Batch") -> None:
        self.seed, self.rng, self.name = seed, random.Random(seed), f"case{seed}"
        self.cure = batch.cure or (RESTORE if seed % 3 == 0 else UNDO)
        self.schema = Schema(self.rng)
        ports = [batch.gateways[n % len(batch.gateways)] for n in (seed, seed + 1)] + [batch.theirs] * 2
        self.clients = [Client(port, batch.database) for port in ports]
        self.ours, self.operator, self.subscriber, self.model = self.clients
        self.history: list[str] = []
        self.start = self.outcome = ""
        self.mistakes: list[str] = []  # The ids of their transactions, newest first.
        self.printed: Answer | None = None
        self.may_refuse = self.must_refuse = self.is_dropped = False

    def rows(self, client: Client) -> Rows:
        found: Rows = collections.Counter()
        for table in self.schema.tables:
            if not self.is_dropped or table == "total":
                found.update((table, *row) for row in must(client, f"SELECT r::text FROM {table} r"))
        return found

    def attempt(self, action: Action) -> bool:
        answer = self.ours.ask(action.sql)
        if answer.state and not answer.state.startswith(MISFITS):
            raise CaseError(f"{answer.state} {answer.message}: {action.sql}")
        if answer.state:
            return False
        self.history.append(action.sql)
        self.may_refuse |= self.cure in action.excuses or (action.constrains and len(self.mistakes) > 1)
        return answer.tag != b"UPDATE 0"

    def follow_in_model(self, action: Action) -> None:
        if action.is_modelled and (answer := self.model.ask(action.sql)).state:
            if not answer.state.startswith("23"):
                raise CaseError(f"the model answers {answer.state} {answer.message}: {action.sql}")
            self.may_refuse = self.must_refuse = True

    def define(self) -> None:
        self.history += self.schema.definitions()
        for client in self.ours, self.subscriber, self.model:
            name = f"model{self.seed}" if client is self.model else self.name
            must(client, f"SET search_path = {name}, public; SET statement_timeout = 0")
            must(client, "SET client_min_messages = error")
            must(client, "; ".join([f"CREATE SCHEMA {name}", *self.history]))

    def make_mistakes(self) -> None:
        self.history.append("; ".join(self.schema.contents()))
        for client in self.ours, self.model:
            must(client, self.history[-1])
        self.start = must(self.ours, "SELECT cluster_timestamp()")[0][0]
        self.history.append("-- the mistakes")
        for _ in range(self.rng.choice([1, 1, 2, 3])):
            mistake = self.schema.mistake()
            self.is_dropped |= self.attempt(mistake) and "DROP TABLE" in mistake.sql
        if self.cure == UNDO:
            log = f"SELECT txn FROM isochrone.changes('{self.start}') WHERE \"table\" LIKE '{self.name}.%'"
            self.mistakes = list(dict.fromkeys(txn for (txn,) in must(self.ours, log)))[::-1]
        if self.mistakes and self.rng.random() < 0.4:
            self.printed = self.script(self.mistakes[0])
        self.history.append("-- later")
        if (
            self.rng.random() < 0.35
            and self.attempt(write := self.schema.later_write())
            and self.cure == UNDO
        ):
            self.follow_in_model(write)

    def change_schema(self) -> None:
        # The subscriber keeps a dropped table, and its rows could be in the way.
        for _ in range(0 if self.is_dropped else self.rng.choice([0, 1, 1, 2, 3])):
            # Most changes would excuse a refusal of RESTORE, which proves little.
            drawn = [self.schema.schema_change() for _ in range(3 if self.cure == RESTORE else 1)]
            if self.attempt(change := min(drawn, key=lambda action: RESTORE in action.excuses)):
                must(self.subscriber, change.sql)
                self.follow_in_model(change)

    def operate(self, sql: str) -> Answer:
        """Runs a part of the cure under random settings, and at another gateway if there is one."""
        settings = "; ".join(f"SET {setting}" for setting in self.rng.sample(SETTINGS, 2))
        must(
            self.operator,
            f"RESET ALL; SET client_min_messages = error; SET statement_timeout = 0; {settings}",
        )
        self.history += [settings, sql]
        answer = self.operator.ask(sql)
        if answer.state:
            if not answer.state.startswith(REFUSALS):
                raise CaseError(f"{answer.state} {answer.message}: {sql:.200}")
            must(self.operator, "ROLLBACK")
        return answer

    def script(self, txn: str) -> Answer:
        return self.operate(f"SELECT statement, changed_by FROM isochrone.undo('{txn}', '{self.start}')")

    def refusal(self, sql: str) -> str | None:
        before = self.rows(self.ours)
        answer = self.operate(sql)
        if not answer.state:
            return None
        compare("after a refusal", self.rows(self.ours), before)
        return f"{answer.state} {answer.message}"

    def undo(self) -> str | None:
        for txn in self.mistakes:
            script, self.printed = self.printed or self.script(txn), None
            if script.state:
                return f"{script.state} {script.message}"
            sql = b"\n".join(statement for statement, _ in script.rows).decode()
            if any(changed_by for _, changed_by in script.rows):
                # The script would revert the other rows. Without its list of exceptions, the call must fail.
                sql = f"SELECT isochrone.revert('{txn}', '{self.start}')"
                self.must_refuse = True
            if refusal := self.refusal(sql):
                return refusal
            if self.rng.random() < 0.3 and not self.refusal(sql):
                raise CaseError("the script ran twice")
        return None

    def apply_cure(self) -> None:
        if self.cure == RESTORE:
            tables = ", ".join(f"{self.name}.{table}" for table in self.schema.tables)
            refusal = self.refusal(f"RESTORE TABLE {tables} AS OF SYSTEM TIME '{self.start}'")
            self.is_dropped &= bool(refusal)
        else:
            refusal = self.undo()
        if refusal:
            if not self.may_refuse:
                raise CaseError(f"refused without cause: {refusal}")
            self.outcome = f"refused with {refusal[:5]}"
        elif self.must_refuse:
            raise CaseError("the cure should have been refused")
        else:
            compare("after the cure", self.rows(self.ours), self.rows(self.model))
            self.outcome = "had no change to revert" if self.cure == UNDO and not self.mistakes else "exact"

    def check_subscriber(self) -> None:
        compare("the subscriber", self.rows(self.subscriber), self.rows(self.ours))


class Batch:
    """A database on both servers, and the subscription between them."""

    def __init__(self, seeds: range, theirs: int, gateways: list[int], options: argparse.Namespace) -> None:
        self.theirs, self.gateways, self.database = theirs, gateways, f"batch{seeds[0]}"
        self.cure, self.shows_history = options.cure, options.history
        self.ours, self.subscriber = Client(gateways[0], self.database), Client(theirs, self.database)
        self.cases = [Case(seed, self) for seed in seeds]
        self.heartbeats = 0

    def fail(self, cases: Iterable[Case], message: str) -> None:
        for case in cases:
            case.outcome = "FAILED"
            if self.shows_history:
                print(*case.history, sep=";\n")
        print(message, flush=True)

    def each(self, phase: Callable[[Case], None]) -> None:
        with ThreadPoolExecutor(THREADS) as pool:
            runs = [(case, pool.submit(phase, case)) for case in self.cases if case.outcome != "FAILED"]
        for case, run in runs:
            try:
                run.result()
            except CaseError as error:
                self.fail([case], f"seed {case.seed} ({case.cure}): {error}")

    def catch_up(self) -> None:
        self.heartbeats += 1
        # The commits of all gateways lie before the end of the log.
        must(self.ours, "SELECT pg_current_wal_lsn()")
        must(self.ours, f"INSERT INTO heartbeat VALUES ({self.heartbeats})")
        deadline = time.monotonic() + CATCH_UP_SECONDS_MAX
        stopped = f"SELECT 1 FROM pg_subscription WHERE subname = '{self.database}' AND NOT subenabled"
        while not must(self.subscriber, f"SELECT n FROM heartbeat WHERE n = {self.heartbeats}"):
            if must(self.subscriber, stopped) or time.monotonic() > deadline:
                log = must(self.subscriber, "SELECT right(pg_read_file('../log'), 1000)")[0][0]
                raise CaseError(f"the subscriber has stopped. Its log ends with:\n{log}")
            time.sleep(0.01)

    def administer(self, sql: str) -> None:
        for port in self.theirs, self.gateways[0]:
            with contextlib.closing(Client(port)) as client:
                must(client, "SET statement_timeout = 0")
                must(client, sql)

    def run(self) -> None:
        name = self.database
        self.administer(f"CREATE DATABASE {name}")
        for client in self.ours, self.subscriber:
            must(client, f"SET client_min_messages = error; SET statement_timeout = 0; {DATABASE}")
        self.each(Case.define)
        must(self.ours, "CREATE PUBLICATION everything FOR ALL TABLES")
        must(
            self.subscriber,
            f"CREATE SUBSCRIPTION {name} CONNECTION 'host=127.0.0.1 port={self.gateways[-1]} user=root "
            f"dbname={name}' PUBLICATION everything WITH (copy_data = false, disable_on_error)",
        )
        try:
            self.each(Case.make_mistakes)
            self.catch_up()
            self.each(Case.change_schema)
            self.subscribe_to_new_partitions()
            self.each(Case.apply_cure)
            self.catch_up()
            self.each(Case.check_subscriber)
            if faults := must(self.ours, "TABLE isochrone.index_faults"):
                raise CaseError(f"indexes differ from their tables: {faults[:3]}")
        except CaseError as error:
            self.fail(self.cases, f"seeds {self.cases[0].seed} to {self.cases[-1].seed}: {error}")
        must(self.subscriber, f"DROP SUBSCRIPTION {name}")
        for client in [self.ours, self.subscriber, *(c for case in self.cases for c in case.clients)]:
            client.close()
        self.administer(f"DROP DATABASE {name} WITH (FORCE)")

    def subscribe_to_new_partitions(self) -> None:
        """REFRESH PUBLICATION would also forget the dropped tables, which are about to be restored."""
        must(
            self.subscriber,
            "INSERT INTO pg_subscription_rel SELECT s.oid, c.oid, 'r' FROM pg_subscription s, pg_class c "
            f"WHERE subname = '{self.database}' AND relname = 't2'",
        )


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=100, help="how many")
    parser.add_argument("--nodes", type=int, default=1, help="a mistake and its cure use different ones")
    parser.add_argument("--cure", choices=[UNDO, RESTORE], help="by default, every third seed restores")
    parser.add_argument("--history", action="store_true", help="print the statements of a failed case")
    options = parser.parse_args()
    counts: collections.Counter[str] = collections.Counter()
    for first in range(0, options.seeds, CLUSTER_CASES):
        seeds = range(options.seed, options.seed + options.seeds)[first : first + CLUSTER_CASES]
        with postgres(options="-c wal_retrieve_retry_interval=50") as theirs, cluster(options.nodes) as ours:
            for at in range(0, len(seeds), BATCH_CASES):
                batch = Batch(seeds[at : at + BATCH_CASES], theirs, ours, options)
                batch.run()
                counts.update(f"{case.cure} {case.outcome}" for case in batch.cases)
    print(*(f"{n:6} {what}" for what, n in sorted(counts.items())), sep="\n")
    return not any("FAILED" in what for what in counts)


if __name__ == "__main__":
    sys.exit(not main())
