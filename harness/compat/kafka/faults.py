"""Checks that no record is lost, stored twice or out of order while nodes are killed and shards move.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.kafka.faults [--records 1000000] [--seed S]
        [--group-protocol classic|consumer]

Three nodes, which a fourth joins, suffer kill -9, leader transfers, splits and moves of replicas. Meanwhile
idempotent and transactional producers, a changing consumer group, SQL publishers, SQL consumers and a change
topic are at work. The producers are paced: a million records take three minutes at least, and any number a
minute. The seed fixes the random choices, but not the timing. Needs iproute2, confluent-kafka and psycopg.
"""

import argparse
import collections
import contextlib
import itertools
import json
import random
import re
import threading
import time
import traceback
from array import array
from collections.abc import Callable
from typing import Any

import psycopg
from confluent_kafka import KafkaException

from harness.checks import (
    CommandFailure,
    Failure,
    check,
    check_sequence,
    require,
    until,
    within,
)
from harness.compat.kafka import brokers
from harness.compat.kafka.brokers import sql

PARTITIONS = 6
PRODUCERS = 2
RECORDS_PER_SECOND = 6000
PROTOCOLS: dict[str, dict[str, Any]] = {
    "classic": {"session_timeout_ms": 10000},
    "consumer": {"group_protocol": "consumer"},
}
TRANSACTION_RECORDS = 8
NODES = (1, 2, 3, 4)
SCHEMA = (
    *(f"CREATE TOPIC {name} WITH (partitions = {PARTITIONS})" for name in ("records", "events", "transfers")),
    "CREATE TABLE orders (id text PRIMARY KEY)",
    "CREATE TABLE consumed (topic text, value text)",
    "CREATE TABLE items (id int PRIMARY KEY, version int NOT NULL)",
    "ALTER TABLE items REPLICA IDENTITY FULL",
    "INSERT INTO items SELECT n, 0 FROM generate_series(0, 99) n",
    f"CREATE TOPIC changes FOR TABLE items WITH (partitions = {PARTITIONS})",
)


def settle(what: str, seen: Callable[[], list[Any]], expected: Callable[[], list[Any]]) -> None:
    """Compares two lists, after up to a minute for the first to catch up."""
    within(60, lambda: seen() == expected(), pause=2)
    check_sequence(what, seen(), expected())


def column(query: str) -> list[Any]:
    return sorted(row[0] for row in until(query, lambda: [sql(query)])[0])


def texts(topic: str) -> list[str]:
    return [message.value().decode() for message in brokers.read(topic, PARTITIONS)]


class Run:
    def __init__(self, cluster: brokers.Brokers, records: int, seed: int, protocol: str) -> None:
        self.protocol = protocol
        self.cluster, self.records, self.seed = cluster, records, seed
        self.counts: collections.Counter[str] = collections.Counter()
        self.lock, self.stop_writers, self.stop_readers = threading.Lock(), threading.Event(), threading.Event()
        self.errors: list[str] = []
        # For each record's number, the offset that its producer was told, and that at which the group read it.
        self.acknowledged, self.received = (array("q", [-1]) * records for _ in range(2))
        # The outcomes of SQL's and Kafka's transactions: committed, aborted or unknown.
        self.orders: dict[str, str] = {}
        self.transfers: dict[str, str] = {}
        self.transfers_read: list[str] = []
        self.voters: dict[int, set[str]] = {}

    def count(self, what: str, number: int = 1) -> None:
        with self.lock:
            self.counts[what] += number

    def spawn(self, work: Callable[[int, random.Random], None], number: int) -> list[threading.Thread]:
        def guarded(n: int) -> None:
            try:
                work(n, random.Random(f"{self.seed} {work.__name__} {n}"))
            except Exception:  # noqa: BLE001
                self.errors.append(traceback.format_exc(limit=-3))

        threads = [threading.Thread(target=guarded, args=(n,), daemon=True) for n in range(number)]
        for thread in threads:
            thread.start()
        return threads

    def require_healthy(self) -> None:
        self.cluster.require_running()
        require("a client has failed", not self.errors, "".join(self.errors[:1]))

    def join(self, what: str, threads: list[threading.Thread]) -> None:
        until(what, lambda: self.errors or not any(thread.is_alive() for thread in threads))
        self.require_healthy()

    def produce(self, me: int, _: random.Random) -> None:
        """Record n comes from producer n % PRODUCERS, and goes to partition n // PRODUCERS % PARTITIONS."""

        def delivered(error: Any, message: Any) -> None:
            require("a record was refused", not error, error)
            # The answer to a repetition may lack the offset.
            self.acknowledged[int(message.value())] = -2 if message.offset() is None else message.offset()

        client = brokers.producer(message_timeout_ms=0, linger_ms=10, compression_type=("none", "lz4")[me % 2])
        pause = max(60, self.records / RECORDS_PER_SECOND) * PRODUCERS / self.records
        numbers = range(me, self.records, PRODUCERS)
        step = max(1, int(0.02 / pause))
        for first in range(0, len(numbers), step):
            due, waiting = time.monotonic() + step * pause, time.monotonic()
            while len(client) > 50000:
                require("a producer is stuck", time.monotonic() < waiting + 120)
                client.poll(0.1)
            for n in numbers[first : first + step]:
                client.produce("records", b"%d" % n, partition=n // PRODUCERS % PARTITIONS, on_delivery=delivered)
            client.poll(0)
            time.sleep(max(0, due - time.monotonic()))
        require("records have no answer after two minutes", client.flush(120) == 0)

    def receive(self, client: Any) -> Any:
        message = client.poll(0.1)
        if message is None or not (error := message.error()):
            return message
        require("a consumer has failed", not error.fatal(), error)
        self.count(f"consumer errors, {error.name()}")
        return None

    def be_member(self, me: int, chance: random.Random) -> None:
        """The first member stays. The others come and go while the writers run."""
        stop = self.stop_writers if me else self.stop_readers
        while not stop.is_set():
            settings = {"enable_auto_commit": True, "auto_commit_interval_ms": 500, "enable_auto_offset_store": False}
            settings |= PROTOCOLS[self.protocol]
            leaves, repeated = time.monotonic() + chance.uniform(5, 20), 0
            with contextlib.closing(brokers.consumer("readers", **settings)) as client:
                client.subscribe(["records"], on_assign=lambda *_: self.count("assignments to members"))
                self.count("members that joined")
                while not stop.is_set() and (me == 0 or time.monotonic() < leaves):
                    if (message := self.receive(client)) is not None:
                        n = int(message.value())
                        require("a record has two offsets", self.received[n] in (-1, message.offset()), n)
                        repeated += self.received[n] >= 0
                        self.received[n] = message.offset()
                        with contextlib.suppress(KafkaException):  # The partition may be revoked.
                            client.store_offsets(message)
            self.count("records that the group read again", repeated)
            stop.wait(chance.uniform(0, 5))

    def transact(self, me: int, chance: random.Random) -> None:
        client = None
        for number in itertools.count():
            if self.stop_writers.wait(0.05) and client is not None:
                return
            name = f"{me}-{number:07}"
            try:
                if client is None:
                    client = brokers.producer(transactional_id=f"teller{me}", transaction_timeout_ms=20000)
                    client.init_transactions(30)
                client.begin_transaction()
                self.transfers[name] = "aborted"
                for n in range(TRANSACTION_RECORDS):
                    client.produce("transfers", f"{name}/{n}", partition=chance.randrange(PARTITIONS))
                client.flush(30)
                if chance.random() < 0.3:
                    client.abort_transaction(30)
                else:
                    self.transfers[name] = "unknown"
                    client.commit_transaction(30)
                    self.transfers[name] = "committed"
            except KafkaException as error:
                self.count(f"transactional producers replaced, {error.args[0].name()}")
                client = None

    def read_committed(self, _: int, __: random.Random) -> None:
        with contextlib.closing(brokers.assigned("transfers", PARTITIONS, auto_offset_reset="error")) as client:
            last: dict[tuple[int, str], str] = {}
            while not self.stop_readers.is_set():
                if (message := self.receive(client)) is not None:
                    value = message.value().decode()
                    require(
                        "an aborted or open record was read", self.transfers[value.split("/")[0]] != "aborted", value
                    )
                    stream = message.partition(), value.split("-")[0]
                    require("a transaction's record is out of order", last.get(stream, "") < value, value)
                    last[stream] = value
                    self.transfers_read.append(value)

    def sessions(self, chance: random.Random, stop: threading.Event, step: Callable[[Any], None]) -> None:
        """Repeats the step, at a new node after an error."""
        while not stop.wait(0.1):
            try:
                with contextlib.closing(brokers.connect(chance.choice(NODES))) as session:
                    while not stop.wait(0.02):
                        step(session)
            except psycopg.OperationalError as error:
                self.count(f"SQL errors, {error.sqlstate or 'no connection'}")

    def publish(self, me: int, chance: random.Random) -> None:
        numbers = itertools.count()

        def step(session: Any) -> None:
            name, event = f"{me}-{next(numbers):07}", "SELECT isochrone.publish('events', %s::text, %s::text)"
            self.orders[name] = "aborted"
            session.execute("BEGIN")
            session.execute("INSERT INTO orders VALUES (%s)", [name])
            session.execute(event, [str(me), name])
            if chance.random() < 0.2:
                session.execute("SAVEPOINT s")
                session.execute(event, [str(me), "undone"])
                session.execute("ROLLBACK TO s")
            if chance.random() < 0.2:
                session.execute("ROLLBACK")
            else:
                self.orders[name] = "unknown"
                session.execute("COMMIT")
                self.orders[name] = "committed"

        self.sessions(chance, self.stop_writers, step)

    def change(self, _: int, chance: random.Random) -> None:
        statements = (
            "INSERT INTO items VALUES ({0}, 0) ON CONFLICT (id) DO UPDATE SET version = items.version + 1",
            "UPDATE items SET version = version + 1 WHERE id BETWEEN {0} AND {0} + 3",
            "DELETE FROM items WHERE id = {0}",
        )

        def step(session: Any) -> None:
            session.execute("BEGIN")
            for statement in chance.choices(statements, k=chance.randint(1, 3)):
                session.execute(statement.format(chance.randrange(300)))
            session.execute("ROLLBACK" if chance.random() < 0.1 else "COMMIT")

        self.sessions(chance, self.stop_writers, step)

    def work(self, _: int, chance: random.Random) -> None:
        def step(session: Any) -> None:
            topic = chance.choice(("events", "transfers"))
            session.execute("BEGIN")
            session.execute(
                f"INSERT INTO consumed SELECT '{topic}', value_text FROM isochrone.consume('{topic}', 'workers', 500)"
            )
            session.execute("ROLLBACK" if chance.random() < 0.1 else "COMMIT")
            time.sleep(0.1)

        self.sessions(chance, self.stop_readers, step)

    def placement(self) -> list[tuple[int, int, set[str]]]:
        """The shards of the topics, with leader and voters. Counts the replicas that are new since the last call."""
        shards = {row[0] for row in sql("SELECT shard FROM isochrone.topic_partitions")}
        rows = sql("SELECT shard, leader, voters FROM isochrone.placement ORDER BY shard")
        result = [
            (shard, leader, set(re.findall(r"\d+", voters)))
            for shard, leader, voters in rows
            if shard in shards and voters
        ]
        for shard, _, voters in result:
            self.count("replicas of topics moved", len(voters - self.voters.get(shard, voters)))
            self.voters[shard] = voters
        return result

    def disturb(self, fault: str, chance: random.Random) -> None:
        if fault == "kills":
            with self.cluster.without(chance.choice(NODES)):
                time.sleep(chance.uniform(0, 6))
        elif fault == "changes of constraints":
            sql(f"SET CLUSTER SETTING constraints = '[-zone=z{chance.choice(NODES)}]'")
        elif fault == "splits":
            topic = chance.choice(("records", "events", "transfers", "changes"))
            sql(f"ALTER TABLE topics.{topic} SPLIT AT VALUES ({chance.randrange(1, PARTITIONS)})")
        elif shards := self.placement():
            shard, leader, voters = chance.choice(shards)
            sql(f"ALTER SHARD {shard} TRANSFER LEADER TO {chance.choice(sorted(voters - {str(leader)} or voters))}")
        self.count(fault)

    def faults(self, producers: list[threading.Thread]) -> None:
        chance = random.Random(self.seed)
        until("the topics have shards", self.placement)
        self.cluster.start(4)
        while any(thread.is_alive() for thread in producers):
            faults = ["kills", "kills", "changes of constraints", "splits", *["leader transfers"] * 3]
            for fault in chance.sample(faults, len(faults)):
                time.sleep(chance.uniform(1, 3))
                self.require_healthy()
                try:
                    self.disturb(fault, chance)
                    self.placement()
                except (CommandFailure, psycopg.Error) as error:
                    self.count(f"{fault} that failed")
                    print(f"note  {fault}: {str(error)[:300]}", flush=True)
            print(f"      {self.records - self.acknowledged.count(-1)} records acknowledged", flush=True)

    def check_records(self) -> None:
        check("every record is acknowledged", -1 not in self.acknowledged)
        stored, ends = array("q", [-1]) * self.records, [0] * PARTITIONS
        last: dict[int, int] = {}
        for message in brokers.read("records", PARTITIONS, check_crcs=True):
            n, partition, offset = int(message.value()), message.partition(), message.offset()
            stream, seen = n % (PRODUCERS * PARTITIONS), (n, partition, offset)
            require("a record is stored twice", stored[n] < 0, seen)
            require(
                "a record is in the wrong place", (partition, offset) == (stream // PRODUCERS, ends[partition]), seen
            )
            require("a record is out of order", last.get(stream, -1) < n, seen)
            require("a record has not its acknowledged offset", self.acknowledged[n] in (offset, -2), seen)
            stored[n], last[stream], ends[partition] = offset, n, offset + 1
        check("no record is lost, stored twice or out of order", -1 not in stored, f"{stored.count(-1)} are lost")
        within(60, lambda: self.received == stored, pause=1)
        self.count("records that the group has not read", self.received.count(-1))
        check_sequence("the group has read every record", self.received.tolist(), stored.tolist())

    def check_events(self) -> None:
        query = "SELECT id FROM orders"
        settle("the events equal the committed rows", lambda: sorted(texts("events")), lambda: column(query))
        known = [name for name in column(query) if self.orders[name] != "unknown"]
        committed = sorted(name for name, outcome in self.orders.items() if outcome == "committed")
        check_sequence("the rows are those whose commit was acknowledged", known, committed)
        events = [name for name in texts("events") if self.orders[name] == "committed"]
        check_sequence(
            "each session's events are in order", sorted(events, key=lambda name: name.split("-")[0]), committed
        )

    def check_changes(self) -> None:
        def replay() -> list[Any]:
            rows: dict[int, Any] = {}
            deleted: set[int] = set()
            events = 0
            for events, message in enumerate(brokers.read("changes", PARTITIONS), 1):
                key = json.loads(message.key())["id"]
                require(
                    "a tombstone must follow each deletion",
                    (message.value() is None) == (key in deleted),
                    (key, events),
                )
                deleted.discard(key)
                if message.value() is not None:
                    event, before = json.loads(message.value()), rows.pop(key, None)
                    require("a change is lost, repeated or out of order", event["before"] == before, (before, event))
                    if event["op"] == "d":
                        deleted.add(key)
                    else:
                        rows[key] = event["after"]
            self.counts["records in the change topic"] = events
            return sorted((row["id"], row["version"]) for row in rows.values())

        settle(
            "the change topic replays to its table", replay, lambda: sql("SELECT id, version FROM items ORDER BY id")
        )

    def check_transfers(self) -> None:
        def expected() -> list[str]:
            seen = {value.split("/")[0] for value in texts("transfers")}
            names = (
                name
                for name, end in self.transfers.items()
                if end == "committed" or (end == "unknown" and name in seen)
            )
            return sorted(f"{name}/{n}" for name in names for n in range(TRANSACTION_RECORDS))

        settle(
            "the topic has the committed transactions, whole, and no others",
            lambda: sorted(texts("transfers")),
            expected,
        )
        settle("read_committed has read just those during the faults", lambda: sorted(self.transfers_read), expected)

    def check_workers(self) -> None:
        def expected() -> list[str]:
            return sorted(f"{topic} {value}" for topic in ("events", "transfers") for value in texts(topic))

        settle(
            "SQL has consumed each record once", lambda: column("SELECT topic || ' ' || value FROM consumed"), expected
        )

    def check_coverage(self) -> None:
        self.placement()
        needed = ["kills", "leader transfers", "replicas of topics moved"]
        needed += [f"{kind} transactions {end}" for kind in ("SQL", "Kafka") for end in ("committed", "aborted")]
        missing = [what for what in needed if not self.counts[what]]
        check("every kind of fault and of outcome has happened", not missing, missing)

    def run(self) -> None:
        for statement in SCHEMA:
            sql(statement)
        readers = self.spawn(self.be_member, 3) + self.spawn(self.read_committed, 1) + self.spawn(self.work, 2)
        writers = self.spawn(self.transact, 2) + self.spawn(self.publish, 3) + self.spawn(self.change, 2)
        self.faults(self.spawn(self.produce, PRODUCERS))
        self.stop_writers.set()
        self.join("the writers stop", writers)
        self.count("records acknowledged", self.records - self.acknowledged.count(-1))
        for kind, outcomes in ("SQL", self.orders), ("Kafka", self.transfers):
            for outcome in outcomes.values():
                self.count(f"{kind} transactions {outcome}")
        failed = 0
        for part in "records", "events", "changes", "transfers", "workers", "coverage":
            try:
                getattr(self, f"check_{part}")()
            except Failure as error:
                failed += 1
                print(f"FAIL  {error}", flush=True)
        self.stop_readers.set()
        self.join("the readers stop", readers)
        require(f"{failed} checks have failed", not failed)


def main(options: argparse.Namespace) -> None:
    print(f"Seed {options.seed}", flush=True)
    with brokers.running(3) as cluster:
        run = Run(cluster, options.records, options.seed, options.group_protocol)
        try:
            run.run()
        finally:
            run.stop_writers.set()
            run.stop_readers.set()
            with run.lock:
                print(*(f"{count:9} {what}" for what, count in sorted(run.counts.items())), sep="\n", flush=True)


if __name__ == "__main__":
    parser = brokers.parser(__doc__)
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--group-protocol", choices=PROTOCOLS, default="classic")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    brokers.launch(parser.parse_args(), main)
