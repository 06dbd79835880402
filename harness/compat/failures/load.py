"""A paced load at every node, which times each statement, repeats none, and checks the results.

The clients of an unhealthy node transfer between accounts of their own, in the same shards, so that no other
client waits for their locks. They share the job queue, and everybody reads their accounts.
"""

import base64
import collections
import contextlib
import dataclasses
import itertools
import json
import random
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import psycopg

from harness.checks import CommandFailure, repeating, require
from harness.compat.failures.hosts import REQUEST_SECONDS_MAX, Hosts, Rows, requesting

SHARDS, ACCOUNTS_PER_SHARD, BALANCE = 10, 10, 1000
ACCOUNTS = SHARDS * ACCOUNTS_PER_SHARD
QUEUES, JOBS_PER_QUEUE = 5, 12
# The mean time between the starts of a client's transactions.
PACE_SECONDS = 0.4
# How long locks are held. Those of a long job outlast an election, so another worker finds a lost one.
LOCK_SECONDS, LONG_JOB_SECONDS = 0.02, (3, 6)
# Several packets, even if it is compressed.
PAYLOAD_BYTES = 4000
# Large rows fill the memtables, so that flushes meet a slow disk. They are random, so merges write as much.
LARGE_ROW_BYTES = 250_000
TOKENS = itertools.count(1)


def create(cluster: Hosts) -> None:
    for statement in (
        "CREATE TABLE accounts (id int PRIMARY KEY, balance int)",
        f"INSERT INTO accounts SELECT id, {BALANCE} FROM generate_series(0, {ACCOUNTS - 1}) id",
        "CREATE TABLE jobs (queue int, id bigint, PRIMARY KEY (queue, id))",
        f"INSERT INTO jobs SELECT n % {QUEUES}, -n FROM generate_series(1, {QUEUES * JOBS_PER_QUEUE}) n",
        "CREATE TABLE entries (id bigserial PRIMARY KEY, token bigint, payload bytea)",
        "CREATE TABLE documents (node int PRIMARY KEY, body bytea)",
        f"INSERT INTO documents SELECT generate_series(1, {cluster.size})",
        "CREATE TOPIC events WITH (partitions = 1)",
    ):
        cluster.sql(statement)
    cluster.split("accounts", range(0, ACCOUNTS, ACCOUNTS_PER_SHARD))
    cluster.split("jobs", range(QUEUES))
    cluster.split("entries", range(1))


@dataclasses.dataclass
class Statement:
    node: int
    kind: str
    start: float
    seconds: float | None = None  # None until it is answered.
    error: str = ""


@dataclasses.dataclass
class History:
    """Clients only append to it. Times are those of the monotonic clock."""

    statements: list[Statement] = dataclasses.field(default_factory=list)
    wrong: list[tuple[int, float, str]] = dataclasses.field(default_factory=list)  # Node, time, what.
    unready: list[tuple[int, float]] = dataclasses.field(default_factory=list)
    claims: list[tuple[int, int, float]] = dataclasses.field(default_factory=list)  # Job, node, time.
    entries: list[tuple[int, int]] = dataclasses.field(default_factory=list)  # Key, token.
    events: list[int] = dataclasses.field(default_factory=list)


class Client:
    """One session, which repeats one kind of transaction."""

    def __init__(self, cluster: Hosts, node: int, is_healthy: bool, history: History, offset: int) -> None:
        self.cluster, self.node, self.is_healthy, self.history = cluster, node, is_healthy, history
        self.offset = offset  # Of the next record to read.
        self.session: psycopg.Connection | None = None

    def run(self, action: Callable[["Client"], None], ready: dict[int, bool], stop: threading.Event) -> None:
        due = time.monotonic() + random.uniform(0, PACE_SECONDS)
        while not stop.wait(max(0, due - time.monotonic())):
            due = time.monotonic() + PACE_SECONDS * random.uniform(0.5, 1.5)
            try:
                if self.is_healthy or ready[self.node]:
                    action(self)
            except CommandFailure:
                self.close()
            except (AssertionError, LookupError, TypeError, ValueError) as error:
                self.history.wrong.append((self.node, time.monotonic(), f"{action.__name__}: {error!r}"))
                self.close()
        self.close()

    def close(self) -> None:
        if self.session:
            self.session.close()
        self.session = None

    @contextlib.contextmanager
    def timed(self, kind: str) -> Iterator[None]:
        self.history.statements.append(statement := Statement(self.node, kind, time.monotonic()))
        try:
            with requesting():
                yield
        except CommandFailure as error:
            statement.error = str(error)
            raise
        finally:
            statement.seconds = time.monotonic() - statement.start

    def sql(self, kind: str, statement: str, *values: object) -> Rows:
        if not self.session:
            with self.timed("connect"):
                self.session = self.cluster.connect(self.node)
        with self.timed(kind):
            cursor = self.session.execute(statement, values)
            return cursor.fetchall() if cursor.description else []

    def etcd(self, call: str, **fields: str) -> Any:
        with self.timed(f"etcd {call}"):
            return json.loads(self.cluster.request("etcd", self.node, f"/v3/kv/{call}", json.dumps(fields)))

    def transfer(self) -> None:
        amount = random.randint(-50, 50)
        self.sql("begin", "BEGIN ISOLATION LEVEL READ COMMITTED")
        for shard, change in zip(sorted(random.sample(range(SHARDS), 2)), (amount, -amount)):
            within_shard = random.randrange(1, ACCOUNTS_PER_SHARD) if self.is_healthy else 0
            key = shard * ACCOUNTS_PER_SHARD + within_shard
            # The client computes the balance, so a lock that is lost unnoticed can change the total.
            ((old,),) = self.sql("lock account", "SELECT balance FROM accounts WHERE id = %s FOR UPDATE", key)
            self.sql("update account", "UPDATE accounts SET balance = %s WHERE id = %s", old + change, key)
        time.sleep(LOCK_SECONDS)
        self.sql("commit transfer", "COMMIT")

    def work(self) -> None:
        self.replace_jobs([random.randrange(QUEUES)], LOCK_SECONDS)

    def work_long(self) -> None:
        self.replace_jobs(list(range(QUEUES)), random.uniform(*LONG_JOB_SECONDS))

    def replace_jobs(self, queues: list[int], seconds: float) -> None:
        """Holds the oldest free job of each queue for so long, and replaces it with a new one."""
        self.sql("begin", "BEGIN ISOLATION LEVEL READ COMMITTED")
        oldest = "SELECT id FROM jobs WHERE queue = %s ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"
        claims = {}
        for queue in queues:
            # There is none if others have finished all jobs of the statement's snapshot.
            for (job,) in self.sql("claim job", oldest, queue):
                claims[queue] = job, self.node, time.monotonic()
        if self.is_healthy:
            self.history.claims.extend(claims.values())
        time.sleep(seconds)
        for queue, (job, _, _) in claims.items():
            self.sql("delete job", "DELETE FROM jobs WHERE queue = %s AND id = %s", queue, job)
            self.sql("add job", "INSERT INTO jobs VALUES (%s, %s)", queue, next(TOKENS))
        self.sql("commit jobs", "COMMIT")
        # An unhealthy node may lose its locks, but must not commit then.
        if not self.is_healthy:
            self.history.claims.extend(claims.values())

    def insert(self) -> None:
        token = next(TOKENS)
        insert = "INSERT INTO entries (token, payload) VALUES (%s, %s) RETURNING id"
        ((key,),) = self.sql("insert", insert, token, random.randbytes(PAYLOAD_BYTES))
        self.history.entries.append((key, token))

    def write_large_row(self) -> None:
        update = "UPDATE documents SET body = %s WHERE node = %s"
        self.sql("write large row", update, random.randbytes(LARGE_ROW_BYTES), self.node)

    def read(self) -> None:
        key = random.randrange(ACCOUNTS)
        rows = self.sql("read account", "SELECT id FROM accounts WHERE id = %s", key)
        require(f"account {key} is missing", rows == [(key,)], rows)
        for key, token in self.history.entries[-1:]:
            rows = self.sql("read entry", "SELECT token, payload FROM entries WHERE id = %s", key)
            require(f"entry {key} is missing", [row[0] for row in rows] == [token])

    def audit(self) -> None:
        rows = self.sql("sum accounts", "SELECT sum(balance) FROM accounts")
        require("the total has changed", rows == [(ACCOUNTS * BALANCE,)], rows)

    def put(self) -> None:
        # A failed put may take effect later, so each has a key of its own.
        key = base64.b64encode(b"%d" % next(TOKENS)).decode()
        self.etcd("put", key=key, value=key)
        values = [pair["value"] for pair in self.etcd("range", key=key).get("kvs", [])]
        require("a key is missing", values == [key], values)

    def publish(self) -> None:
        token = next(TOKENS)
        self.sql("publish", "SELECT isochrone.publish('events', 'key', %s::text)", str(token))
        self.history.events.append(token)
        unread = 'SELECT "offset" FROM topics.events WHERE partition = 0 AND "offset" >= %s ORDER BY 1'
        for (offset,) in self.sql("read topic", unread, self.offset):
            expected, self.offset = self.offset, offset + 1
            require(f"offset {offset} comes in place of {expected}", offset == expected)

    ACTIONS = transfer, work, work_long, insert, read, audit, put, publish


@contextlib.contextmanager
def probing(cluster: Hosts, unready: list[tuple[int, float]]) -> Iterator[dict[int, bool]]:
    """Keeps track of which nodes are ready, and records when one is not."""
    ready = dict.fromkeys(cluster.founders(), True)

    def prober(node: int) -> Callable[[], None]:
        def probe() -> None:
            ready[node] = cluster.is_ready(node)
            if not ready[node]:
                unready.append((node, time.monotonic()))

        return probe

    with repeating(*map(prober, ready), pause=0.2):
        yield ready


@contextlib.contextmanager
def running(cluster: Hosts, healthy: list[int], forces_flushes: bool) -> Iterator[History]:
    actions = [*Client.ACTIONS, *([Client.write_large_row] if forces_flushes else [])]
    history, stop, threads = History(), threading.Event(), []
    ((offset,),) = cluster.sql("SELECT count(*) FROM topics.events")
    with probing(cluster, history.unready) as ready:
        for node, action in itertools.product(cluster.founders(), actions):
            client = Client(cluster, node, node in healthy, history, offset)
            # A statement that is never answered must not keep the script from ending.
            threads.append(threading.Thread(target=client.run, args=(action, ready, stop), daemon=True))
            threads[-1].start()
        try:
            yield history
        finally:
            stop.set()
            deadline = time.monotonic() + REQUEST_SECONDS_MAX
            for thread in threads:
                thread.join(max(0, deadline - time.monotonic()))


def lost_writes(cluster: Hosts, history: History) -> Iterator[str]:
    """Compares what is stored with what any node has acknowledged."""
    ((total,),) = cluster.sql("SELECT sum(balance) FROM accounts")
    if total != ACCOUNTS * BALANCE:
        yield f"the accounts hold {total} instead of {ACCOUNTS * BALANCE}"
    ((jobs,),) = cluster.sql("SELECT count(*) FROM jobs")
    if jobs != QUEUES * JOBS_PER_QUEUE:
        yield f"the queues hold {jobs} jobs instead of {QUEUES * JOBS_PER_QUEUE}"
    entries = cluster.sql("SELECT id, token FROM entries")
    if missing := sorted(set(history.entries) - set(entries)):
        yield f"{len(missing)} inserts are lost, such as {missing[0]}"
    if len({token for _, token in entries}) != len(entries):
        yield "an insert is stored twice"
    events = collections.Counter(int(text) for (text,) in cluster.sql("SELECT value_text FROM topics.events"))
    if wrong := [token for token in history.events if events[token] != 1]:
        yield f"{len(wrong)} records are not stored once, such as {wrong[0]}: {events[wrong[0]]} times"
