"""Clients that go on through faults, remember what was acknowledged, and later look for it."""

import abc
import base64
import collections
import contextlib
import functools
import itertools
import json
import random
import re
import threading
import time
from collections.abc import Iterator, Sequence
from typing import Any

import psycopg
from confluent_kafka import KafkaException, TopicPartition

from harness.checks import (
    CommandFailure,
    check,
    check_sequence,
    repeating,
    require,
    until,
    within,
)
from harness.compat.endurance.nodes import NODES, brokers, http

sql = brokers.sql


class Idle(Exception):
    """A step has found nothing to do, which is neither progress nor an error."""


class Load(abc.ABC):
    """Creating one creates its tables or topics."""

    clients = 1

    def __init__(self) -> None:
        # When each step that succeeded has ended, and how long it took.
        self.steps: list[tuple[float, float]] = []
        self.errors: collections.Counter[str] = collections.Counter()
        self.last_errors: dict[str, str] = {}
        self.failure: Exception | None = None
        self.local = threading.local()

    @abc.abstractmethod
    def step(self) -> None:
        """One request or transaction."""

    @abc.abstractmethod
    def verify(self) -> None:
        """Runs while no step does."""

    def session(self) -> psycopg.Connection[Any]:
        """The thread's session. After an error it is a new one, at any node."""
        if not hasattr(self.local, "session") or self.local.session.closed:
            self.local.session = brokers.connect(random.choice(NODES))
        return self.local.session

    def attempt(self) -> None:
        began = time.monotonic()
        try:
            self.step()
            self.steps.append((time.monotonic(), time.monotonic() - began))
        except Idle:
            pass
        except (psycopg.OperationalError, CommandFailure) as error:
            code = getattr(error, "sqlstate", None) or "no answer"
            self.errors[code] += 1
            self.last_errors[code] = f"{time.strftime('%T')} {error}"
            if hasattr(self.local, "session"):
                self.local.session.close()
        except Exception as error:
            self.failure = error
            raise


@contextlib.contextmanager
def running(loads: Sequence[Load], pause: float = 0.05) -> Iterator[None]:
    """Runs the loads beside the block, and then verifies them."""
    with repeating(*(load.attempt for load in loads for _ in range(load.clients)), pause=pause):
        yield
    for load in loads:
        print(f"      {type(load).__name__}: {len(load.steps)} steps; errors: {dict(load.errors)}", flush=True)
        load.verify()


def await_progress(nodes: brokers.Brokers, loads: Sequence[Load], steps: int = 3) -> None:
    def has_reached(load: Load, goal: int) -> bool:
        nodes.require_running()
        require(f"{type(load).__name__} has failed", not load.failure, repr(load.failure))
        return len(load.steps) >= goal

    for load, goal in [(load, len(load.steps) + steps) for load in loads]:
        until(f"{type(load).__name__} goes on", functools.partial(has_reached, load, goal), pause=0.05)


def rows(query: str) -> list[Any]:
    return until(query, lambda: [sql(query)])[0]


class Transfers(Load):
    """Each changes two wide rows, mostly in two shards, adds a row to a ledger and, if asked, publishes an event."""

    clients = 3
    ACCOUNTS = 2000
    NOTE_BYTES = 4000

    def __init__(self, publishes: bool = True) -> None:
        super().__init__()
        self.publishes, self.numbers = publishes, itertools.count()
        self.acknowledged: set[int] = set()
        sql("CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL, note bytea)")
        sql("CREATE INDEX ON accounts (balance)")
        sql("CREATE TABLE ledger (id bigint PRIMARY KEY, payer int, payee int)")
        sql(f"INSERT INTO accounts SELECT n, 0 FROM generate_series(0, {self.ACCOUNTS - 1}) n")
        sql("ALTER TABLE accounts SPLIT AT VALUES (500), (1000), (1500)")
        if publishes:
            sql("CREATE TOPIC transfers WITH (partitions = 2)")

    def step(self) -> None:
        session, number = self.session(), next(self.numbers)
        payer, payee = random.sample(range(self.ACCOUNTS), 2)
        session.execute("BEGIN")
        for account, amount in sorted([(payer, -1), (payee, 1)]):
            values = [amount, random.randbytes(self.NOTE_BYTES), account]
            session.execute("UPDATE accounts SET balance = balance + %s, note = %s WHERE id = %s", values)
        session.execute("INSERT INTO ledger VALUES (%s, %s, %s)", [number, payer, payee])
        if self.publishes:
            session.execute("SELECT isochrone.publish('transfers', NULL, %s::text)", [str(number)])
        session.execute("COMMIT")
        self.acknowledged.add(number)

    def verify(self) -> None:
        ledger, balances = rows("SELECT id, payer, payee FROM ledger ORDER BY id"), [0] * self.ACCOUNTS
        lost = self.acknowledged - {number for number, *_ in ledger}
        check(f"the ledger has all {len(self.acknowledged)} acknowledged transfers", not lost, lost)
        for _, payer, payee in ledger:
            balances[payer] -= 1
            balances[payee] += 1
        stored = rows("SELECT id, balance FROM accounts ORDER BY id")
        check_sequence("the balances follow from the ledger", stored, list(enumerate(balances)))
        if self.publishes:
            events = rows("SELECT value_text::bigint FROM topics.transfers ORDER BY 1")
            check_sequence("the events equal the ledger", events, [row[:1] for row in ledger])


class Records(Load):
    """Large records that hold their own offsets. Two topics keep them for different times, and so share files."""

    RECORD_BYTES = 8 << 10
    KEPT_BYTES = 8 << 20
    BATCH_RECORDS = (("brief", 7), ("lasting", 1))

    def __init__(self) -> None:
        super().__init__()
        for topic, _ in self.BATCH_RECORDS:
            sql(f"CREATE TOPIC {topic} WITH (retention_bytes = {self.KEPT_BYTES})")
        sql("ALTER TABLE topics.brief SPLIT AT VALUES (0)")
        self.client = brokers.producer(message_timeout_ms=0, enable_gapless_guarantee=True)
        self.ends: collections.Counter[str] = collections.Counter()

    def value(self, offset: int) -> bytes:
        return random.Random(offset).randbytes(self.RECORD_BYTES)

    def step(self) -> None:
        def delivered(error: Any, message: Any) -> None:
            require("a record was refused", not error, error)
            # The answer to a repetition may lack the offset.
            require("records before this one were lost or repeated", message.offset() in (None, int(message.key())))

        for topic, count in self.BATCH_RECORDS:
            for offset in range(self.ends[topic], self.ends[topic] + count):
                self.client.produce(topic, self.value(offset), str(offset), on_delivery=delivered)
            self.ends[topic] += count
        require("records have no answer after two minutes", self.client.flush(120) == 0)

    def verify(self) -> None:
        for topic, end in self.ends.items():
            found = {message.offset(): message.value() for message in brokers.read(topic, check_crcs=True)}
            # Less than the topic keeps, which counts the headers too.
            first = max(0, end - self.KEPT_BYTES // self.RECORD_BYTES * 9 // 10)
            wrong = [n for n in {*range(first, end), *found} if n >= end or found.get(n) != self.value(n)]
            check(f"topic {topic} has the last of its {end} records", not wrong, wrong)


class Group(Load):
    """Reads the events of `Transfers` in a consumer group, and commits its offsets."""

    def __init__(self) -> None:
        super().__init__()
        self.seen: set[int] = set()
        self.committed: collections.Counter[int] = collections.Counter()
        self.client = brokers.consumer("auditors", fetch_wait_max_ms=50)
        self.client.subscribe(["transfers"])

    def step(self) -> None:
        messages = self.client.consume(1000, 0.1)
        self.errors.update(error.name() for message in messages if (error := message.error()))
        if not (events := [message for message in messages if not message.error()]):
            raise Idle
        repeated = [event.offset() for event in events if event.offset() < self.committed[event.partition()]]
        require("events have come again after their offsets were committed", not repeated, repeated)
        self.seen.update(int(event.value()) for event in events)
        ends = {event.partition(): event.offset() + 1 for event in events}
        try:
            offsets = [TopicPartition("transfers", *end) for end in ends.items()]
            for answer in self.client.commit(offsets=offsets, asynchronous=False):
                if not answer.error:
                    self.committed[answer.partition] = answer.offset
        except KafkaException as error:
            raise CommandFailure(str(error)) from None

    def verify(self) -> None:
        ledger = {number for (number,) in rows("SELECT id FROM ledger")}
        with contextlib.closing(self.client):
            with repeating(self.attempt):
                within(60, lambda: self.seen >= ledger)
            stored = self.client.committed([TopicPartition("transfers", n) for n in self.committed], 60)
        check(f"the group has read all {len(ledger)} events", self.seen == ledger, self.seen ^ ledger)
        lost = [each for each in stored if each.offset < self.committed[each.partition]]
        check("the group has the offsets that it has committed", stored and not lost, lost)


class Keys(Load):
    """Puts new keys through etcd's API."""

    def __init__(self) -> None:
        super().__init__()
        self.numbers = itertools.count()
        self.revisions: dict[str, str] = {}

    def call(self, name: str, **fields: str) -> Any:
        body = json.dumps({field: base64.b64encode(text.encode()).decode() for field, text in fields.items()})
        return json.loads(http("etcd", random.choice(NODES), f"/v3/kv/{name}", body.encode()))

    def step(self) -> None:
        key = f"k{next(self.numbers)}"
        self.revisions[key] = self.call("put", key=key, value="v")["header"]["revision"]

    def verify(self) -> None:
        found = until("the keys are read", lambda: self.call("range", key="k", range_end="l"))["kvs"]
        stored = {base64.b64decode(each["key"]).decode(): each["mod_revision"] for each in found}
        lost = self.revisions.items() - stored.items()
        check(f"all {len(self.revisions)} acknowledged keys have their revisions", not lost, lost)


class Queue(Load):
    """Adds a job, and takes the oldest free one. It knows no unknown outcomes, so it is for runs without faults."""

    clients = 2
    BACKLOG = 100

    def __init__(self) -> None:
        super().__init__()
        self.numbers = itertools.count(self.BACKLOG)
        self.added = list(range(self.BACKLOG))
        self.taken: list[int] = []
        sql("CREATE TABLE jobs (id bigint PRIMARY KEY, payload text DEFAULT repeat('x', 200))")
        sql(f"INSERT INTO jobs SELECT generate_series(0, {self.BACKLOG - 1})")

    def step(self) -> None:
        session, number = self.session(), next(self.numbers)
        session.execute("INSERT INTO jobs VALUES (%s)", [number])
        self.added.append(number)
        session.execute("BEGIN ISOLATION LEVEL READ COMMITTED")
        oldest = "SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"
        (taken,) = session.execute(f"DELETE FROM jobs WHERE id = ({oldest}) RETURNING id").fetchall()
        session.execute("COMMIT")
        self.taken.extend(taken)

    def verify(self) -> None:
        waiting = [number for (number,) in rows("SELECT id FROM jobs")]
        check_sequence("each job was taken once, or waits", sorted(self.taken + waiting), sorted(self.added))


class Slot(Load):
    """Follows the ledger of `Transfers`. It advances its slot only over what it has read."""

    def __init__(self) -> None:
        super().__init__()
        self.seen: set[int] = set()
        sql("SELECT pg_create_logical_replication_slot('follower', 'test_decoding')")

    def step(self) -> None:
        session = self.session()
        query = "SELECT lsn::text, left(data, 80) FROM pg_logical_slot_peek_changes('follower', NULL, 1000)"
        if changes := session.execute(query).fetchall():
            inserts = (re.match(r"table public.ledger: INSERT: id\[bigint\]:(\d+)", data) for _, data in changes)
            self.seen.update(int(insert[1]) for insert in inserts if insert)
            session.execute(f"SELECT pg_replication_slot_advance('follower', '{changes[-1][0]}')")

    def verify(self) -> None:
        ledger = {number for (number,) in rows("SELECT id FROM ledger")}
        with repeating(self.attempt):
            within(60, lambda: self.seen >= ledger)
        check(f"the slot has given all {len(ledger)} transfers", self.seen == ledger, self.seen ^ ledger)
