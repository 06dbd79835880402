"""Runs kcat, confluent-kafka, kafkajs and Java's client against Kafka's port.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.kafka.clients [--only NAME] [--nodes 1|3]

NAME is a check, such as java.groups, or a part of one, such as java or groups. Each check is a process with a
timeout, and has topics and groups of its own. kcat cannot administer or put offsets in a transaction, and
kafkajs has no static members, no consumer protocol, and no compression but gzip.

Needs iproute2, kcat, confluent-kafka, psycopg, node with kafkajs in $NODE_PATH, and a JDK 17. The directory tree
$KAFKA_JARS must hold kafka-clients 4, slf4j-api, lz4-java, snappy-java and zstd-jni.
"""

import argparse
import contextlib
import functools
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from confluent_kafka import (
    ConsumerGroupState,
    ConsumerGroupTopicPartitions,
    KafkaError,
    KafkaException,
    TopicPartition,
    admin,
)

from harness import ROOT
from harness.checks import require, until, within
from harness.compat.kafka import brokers
from harness.compat.kafka.brokers import config, consumer, producer, read, sql, total

HERE = Path(__file__).resolve().parent
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
JARS = ("kafka-clients", "slf4j-api", "lz4-java", "snappy-java", "zstd-jni")
CHECK_SECONDS_MAX = 90
# What each client writes with each compression. Every record also has the header h=v.
RECORDS = [(f"k{n}", None if n % 10 == 9 else f"v{n}" + "x" * 1000) for n in range(100)]


def equal(what: str, seen: object, expected: object) -> None:
    require(what, seen == expected, f"{str(seen)[:450]} instead of {str(expected)[:450]}")


def soon(what: str, probe: Callable[[], object], expected: object = True) -> None:
    if not within(30, lambda: probe() == expected):
        equal(what, probe(), expected)


def refused(what: str, action: Callable[[], object], *codes: int) -> None:
    try:
        action()
    except KafkaException as error:
        require(f"{what}: the wrong error", not codes or error.args[0].code() in codes, error)
    else:
        require(f"{what}: not refused", False)


def create(topic: str, settings: str = "partitions = 1") -> str:
    sql(f"CREATE TOPIC {topic} WITH ({settings})")
    return topic


def send(client: Any, topic: str, *records: dict[str, Any]) -> list[int]:
    """Produces the records, and returns their offsets."""
    reports: list[Any] = []
    for record in records:
        client.produce(topic, on_delivery=lambda error, message: reports.append((error, message)), **record)
    equal("records without an answer", client.flush(20), 0)
    for error, _ in reports:
        if error:
            raise KafkaException(error)
    return [message.offset() for _, message in reports]


def plain(*texts: str, partition: int = 0) -> list[dict[str, Any]]:
    return [{"value": text, "partition": partition} for text in texts]


def spread(topic: str, prefix: str) -> list[str]:
    """Writes a record to each of four partitions."""
    send(producer(), topic, *({"value": f"{prefix}{n}", "partition": n} for n in range(4)))
    return [f"{prefix}{n}" for n in range(4)]


def text(data: bytes | None) -> str | None:
    return None if data is None else data.decode()


def values(topic: str, **settings: Any) -> list[str | None]:
    return [text(message.value()) for message in read(topic, **settings)]


def stored_offsets(group: str) -> list[Any]:
    return sql(
        f"SELECT next_offset, lag FROM isochrone.consumer_offsets WHERE group_name = '{group}' ORDER BY partition"
    )


def check_stored(topic: str) -> None:
    """librdkafka and SQL read RECORDS, and the client has not quietly given up compressing."""
    messages = list(read(topic, check_crcs=True))
    equal(topic, [(text(m.key()), text(m.value())) for m in messages], RECORDS)
    equal(
        f"{topic}: offsets, headers",
        [(m.offset(), m.headers()) for m in messages],
        [(n, [("h", b"v")]) for n in range(100)],
    )
    equal(f"{topic} in SQL", sql(f'SELECT key_text, value_text FROM topics.{topic} ORDER BY "offset"'), RECORDS)
    soon(f"{topic} has more than half its plain size", lambda: total("bytes", topic) > 45000, topic.endswith("none"))


def timed(topic: str) -> int:
    """Writes two batches whose timestamps are 0, 10 and 20, and 5 and 40 ms after the result."""
    base, client = int(time.time() * 1000) - 60000, producer(linger_ms=100, compression_type="gzip")
    create(topic)
    for batch in (0, 10, 20), (5, 40):
        send(client, topic, *({"value": "x" * 100, "timestamp": base + delta} for delta in batch))
    return base


OFFSETS_BY_TIME = {-5: 0, 5: 1, 20: 2, 21: 4, 41: -1}


def kcat(*arguments: str, stdin: str = "", **settings: object) -> list[str]:
    command = brokers.kcat_command(*arguments, **settings)
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, timeout=30)
    require(" ".join(command), done.returncode == 0, done.stderr)
    return done.stdout.splitlines()


def kcat_produce() -> None:
    lines = "".join(f"{key}:{value or ''}\n" for key, value in RECORDS)
    for codec in CODECS:
        topic = create(f"kcat_{codec}")
        kcat("-P", "-t", topic, "-z", codec, "-K:", "-Z", "-H", "h=v", stdin=lines, enable_idempotence="true")
        seen = kcat("-C", "-t", topic, "-e", "-Z", "-f", "%k %h %s\n", fetch_wait_max_ms=50)
        equal(topic, seen, [f"{key} h=v {value or 'NULL'}" for key, value in RECORDS])
        check_stored(topic)


def kcat_groups() -> None:
    topic = create("kcat_groups", "partitions = 4")
    settings: dict[str, Any] = {"auto_offset_reset": "earliest", "heartbeat_interval_ms": 300}
    settings["auto_commit_interval_ms"] = 200

    def share(name: str) -> int:
        assignments = re.findall("assigned: (.*)", Path(f"{topic}.{name}.err").read_text())
        return assignments[-1].count("[") if assignments else 0

    with contextlib.ExitStack() as stack:

        def join(name: str, **more: object) -> Any:
            out, err = (stack.enter_context(Path(f"{topic}.{name}.{kind}").open("w")) for kind in ("out", "err"))
            command = brokers.kcat_command("-u", "-G", topic, topic, **settings, **more)
            return stack.enter_context(brokers.child(command, stdout=out, stderr=err))

        join("a", group_instance_id="a")
        soon("one member's partitions", lambda: share("a"), 4)
        second = join("b")
        soon("two members' partitions", lambda: (share("a"), share("b")), (2, 2))
        expected = spread(topic, "x")
        soon("committed offsets", lambda: stored_offsets(topic), [(1, 0)] * 4)
        second.terminate()
        soon("the remaining member's partitions", lambda: share("a"), 4)
    expected += spread(topic, "y")
    # The static member was killed. Its successor does not wait for the session's timeout of 45 s.
    seen = kcat("-e", "-G", topic, topic, group_instance_id="a", **settings)
    seen += [line for name in "ab" for line in Path(f"{topic}.{name}.out").read_text().split()]
    equal("records", sorted(seen), expected)


def kcat_times() -> None:
    base = timed(topic := "kcat_times")
    for delta, offset in OFFSETS_BY_TIME.items():
        equal(f"at {delta}", kcat("-Q", "-t", f"{topic}:0:{base + delta}"), [f"{topic} [0] offset {offset}"])
    equal("from a time", kcat("-C", "-t", topic, "-e", "-o", f"s@{base + 20}", "-f", "%o\n"), ["2", "3", "4"])


def kcat_transactions() -> None:
    topic = create("kcat_transactions")
    kcat("-P", "-t", topic, stdin="a\n", transactional_id=topic)
    with brokers.child(
        brokers.kcat_command("-P", "-t", topic, transactional_id=topic), stdin=subprocess.PIPE
    ) as doomed:
        doomed.stdin.write(b"aborted\n" * 2000)
        doomed.stdin.flush()
        soon("uncommitted records", lambda: "aborted" in values(topic, isolation_level="read_uncommitted"))
        doomed.send_signal(signal.SIGINT)
        doomed.communicate(timeout=20)
    kcat("-P", "-t", topic, stdin="b\n", transactional_id=topic)
    soon("read_committed", lambda: kcat("-C", "-t", topic, "-e", isolation_level="read_committed"), ["a", "b"])


def kcat_metadata() -> None:
    listing = "\n".join(kcat("-L", "-t", create("kcat_metadata", "partitions = 4")))
    equal("brokers", sorted(re.findall(r"broker \d+ at (\S+)", listing)), sorted(brokers.bootstrap().split(",")))
    equal("partitions with a leader", sorted(re.findall(r"partition (\d), leader \d", listing)), list("0123"))


def confluent_produce() -> None:
    for codec in CODECS:
        topic = create(f"confluent_{codec}")
        records = ({"key": key, "value": value, "headers": [("h", b"v")]} for key, value in RECORDS)
        equal("offsets", send(producer(compression_type=codec, batch_num_messages=10), topic, *records), [*range(100)])
        check_stored(topic)


class Member:
    def __init__(self, topic: str, **settings: Any) -> None:
        self.client, self.rebalances = consumer(topic, **settings), 0
        self.seen: list[str] = []
        self.client.subscribe([topic], on_assign=self.count)

    def count(self, *_: object) -> None:
        self.rebalances += 1

    def poll(self) -> list[int]:
        """Takes the records that have come, and returns the member's partitions."""
        while (message := self.client.poll(0.05)) is not None:
            require("polling", not message.error(), message.error())
            self.seen.append(message.value().decode())
        return sorted(each.partition for each in self.client.assignment())


def pair(first: Member, second: Member) -> None:
    soon("two members' partitions", lambda: sorted([first.poll(), second.poll()]), [[0, 1], [2, 3]])


def confluent_groups() -> None:
    first = Member(topic := create("confluent_groups", "partitions = 4"))
    soon("one member's partitions", first.poll, [0, 1, 2, 3])
    pair(first, second := Member(topic))
    expected = spread(topic, "x")
    soon("records", lambda: first.poll() and second.poll() and sorted(first.seen + second.seen), expected)
    for member in first, second:
        member.client.commit(asynchronous=False)
    second.client.close()
    soon("the remaining member's partitions", first.poll, [0, 1, 2, 3])
    expected += spread(topic, "y")
    soon("records after the rebalance", lambda: first.poll() and sorted(first.seen + second.seen), expected)
    equal("committed offsets", [p.offset for p in first.client.committed(first.client.assignment(), 20)], [1] * 4)
    equal("offsets and lag in SQL", stored_offsets(topic), [(1, 1)] * 4)
    first.client.close()


def confluent_consumers() -> None:
    """The consumer protocol, with a pattern, a topic that grows, and offsets in a transaction."""
    first = Member(topic := create("confluent_consumers", "partitions = 2"), group_protocol="consumer")
    soon("one member's partitions", first.poll, [0, 1])
    sql(f"ALTER TOPIC {topic} SET (partitions = 4)")
    soon("the new partitions", first.poll, [0, 1, 2, 3])
    second = Member(topic, group_protocol="consumer")
    second.client.subscribe(["^confluent_cons.*"])
    pair(first, second)
    expected = spread(topic, "x")
    soon("records", lambda: first.poll() and second.poll() and sorted(first.seen + second.seen), expected)
    client = admin.AdminClient(config())
    group = result(client.describe_consumer_groups([topic]))
    shares = [len(member.assignment.topic_partitions) for member in group.members]
    equal("the group", (group.type.name, group.state, shares), ("CONSUMER", ConsumerGroupState.STABLE, [2, 2]))
    first.client.commit(asynchronous=False)
    writer = transactional(topic)
    writer.begin_transaction()
    positions = second.client.position(second.client.assignment())
    writer.send_offsets_to_transaction(positions, second.client.consumer_group_metadata(), 20)
    writer.commit_transaction(20)
    soon("offsets and lag in SQL", lambda: stored_offsets(topic), [(1, 0)] * 4)
    second.client.close()
    soon("the remaining member's partitions", first.poll, [0, 1, 2, 3])
    first.client.close()
    classic, expected = Member(topic), spread(topic, "y")
    soon("a classic member goes on", lambda: classic.poll() and sorted(classic.seen), expected)


def confluent_limits() -> None:
    topic, value = create("confluent_limits", "max_message_bytes = 11000000"), os.urandom(10 << 20)
    client = transactional(topic, message_max_bytes=11_000_000, transaction_timeout_ms=3_600_000)
    client.begin_transaction()
    send(client, topic, {"value": value})
    client.commit_transaction(20)
    require("a message of 10 MiB", [message.value() for message in read(topic)] == [value])


def confluent_static() -> None:
    topic = create("confluent_static", "partitions = 4")
    first = Member(topic, group_instance_id="a")
    soon("one member's partitions", first.poll, [0, 1, 2, 3])
    pair(first, second := Member(topic, group_instance_id="b"))
    before = first.rebalances, second.poll()
    second.client.close()
    pair(first, second := Member(topic, group_instance_id="b"))
    within(1, lambda: first.poll() is None)
    equal("rebalances, and the partitions of the restarted member", (first.rebalances, second.poll()), before)


def confluent_times() -> None:
    base, client = timed(topic := "confluent_times"), consumer()
    for delta, offset in OFFSETS_BY_TIME.items():
        equal(f"at {delta}", client.offsets_for_times([TopicPartition(topic, 0, base + delta)], 20)[0].offset, offset)
    equal("watermarks", client.get_watermark_offsets(TopicPartition(topic, 0), 20), (0, 5))
    equal("timestamps", [message.timestamp()[1] - base for message in read(topic)], [0, 10, 20, 5, 40])


def transactional(name: str, **settings: Any) -> Any:
    client = producer(transactional_id=name, **settings)
    client.init_transactions(20)
    return client


def confluent_transactions() -> None:
    topic, source = create("confluent_transactions"), create("confluent_source")
    send(producer(), source, *plain("1", "2", "3"))
    member, client = Member(source), transactional(topic)
    soon("the source", lambda: member.poll() and member.seen, ["1", "2", "3"])
    committed: list[str] = []
    for offset, value, stays in (1, "a", 1), (2, "aborted", 1), (3, "b", 3):
        client.begin_transaction()
        send(client, topic, *plain(value))
        client.send_offsets_to_transaction(
            [TopicPartition(source, 0, offset)], member.client.consumer_group_metadata(), 20
        )
        equal("read_committed in an open transaction", values(topic), committed)
        if value == "aborted":
            client.abort_transaction(20)
        else:
            client.commit_transaction(20)
            committed.append(value)
        soon("read_committed", lambda: values(topic), committed)
        equal("the group's offset", member.client.committed([TopicPartition(source, 0)], 20)[0].offset, stays)
    equal("read_uncommitted", values(topic, isolation_level="read_uncommitted"), ["a", "aborted", "b"])
    equal("SQL", sql(f'SELECT value_text FROM topics.{topic} ORDER BY "offset"'), [("a",), ("b",)])


def confluent_fencing() -> None:
    old = transactional(topic := create("confluent_fencing"))
    old.begin_transaction()
    send(old, topic, *plain("fenced"))
    new = transactional(topic)
    refused("the old producer's commit", lambda: old.commit_transaction(20), KafkaError._FENCED)
    new.begin_transaction()
    send(new, topic, *plain("new"))
    new.commit_transaction(20)
    soon("read_committed", lambda: values(topic), ["new"])


def confluent_timeout() -> None:
    slow = transactional(topic := create("confluent_timeout"), transaction_timeout_ms=5000)
    slow.begin_transaction()
    send(slow, topic, *plain("late"))
    send(producer(), topic, *plain("behind"))
    soon("the record behind the transaction", lambda: values(topic), ["behind"])
    refused("the late commit", lambda: slow.commit_transaction(10))
    equal("read_committed", values(topic), ["behind"])


def result(futures: dict[Any, Any]) -> Any:
    (future,) = futures.values()
    return future.result(20)


def confluent_admin() -> None:
    topic, client = "confluent_admin", admin.AdminClient(config())
    new = [admin.NewTopic(topic, 2, 1, config={"retention.ms": "3600000"})]
    result(client.create_topics(new))
    refused("a second creation", lambda: result(client.create_topics(new)), KafkaError.TOPIC_ALREADY_EXISTS)

    def settings() -> list[str]:
        entries = result(client.describe_configs([admin.ConfigResource("topic", topic)]))
        return [entries[name].value for name in ("retention.ms", "retention.bytes", "cleanup.policy")]

    soon("settings", settings, ["3600000", "-1", "delete"])
    entry = admin.ConfigEntry("retention.bytes", "9000000", incremental_operation=admin.AlterConfigOpType.SET)
    result(client.incremental_alter_configs([admin.ConfigResource("topic", topic, incremental_configs=[entry])]))
    soon("altered settings", settings, ["3600000", "9000000", "delete"])
    result(client.create_partitions([admin.NewPartitions(topic, 3)]))
    soon("partitions", lambda: len(client.list_topics(timeout=20).topics[topic].partitions), 3)
    send(producer(), topic, *plain("a", "b", "c"))
    equal("the new start", result(client.delete_records([TopicPartition(topic, 0, 2)])).low_watermark, 2)
    member = Member(topic)
    soon("what is left", lambda: member.poll() and member.seen, ["c"])
    member.client.commit(asynchronous=False)

    def listed() -> bool:
        listing = client.list_consumer_groups().result(20)
        equal("errors in the list of groups", listing.errors, [])
        return topic in [group.group_id for group in listing.valid]

    require("the group is not listed", listed())
    group = result(client.describe_consumer_groups([topic]))
    shares = [len(each.assignment.topic_partitions) for each in group.members]
    equal("the group", (group.state, shares), (ConsumerGroupState.STABLE, [3]))
    offsets = result(client.list_consumer_group_offsets([ConsumerGroupTopicPartitions(topic)])).topic_partitions
    equal("its offset", [each.offset for each in offsets if each.partition == 0], [3])
    refused(
        "deleting a group in use", lambda: result(client.delete_consumer_groups([topic])), KafkaError.NON_EMPTY_GROUP
    )
    member.client.close()
    soon("the group's state", lambda: result(client.describe_consumer_groups([topic])).state, ConsumerGroupState.EMPTY)
    result(client.delete_consumer_groups([topic]))
    soon("the deleted group is listed", listed, False)
    result(client.delete_topics([topic]))
    soon("the deleted topic is listed", lambda: topic in client.list_topics(timeout=20).topics, False)


def confluent_sasl() -> None:
    readable, writable, hidden = (create(f"sasl_{name}") for name in ("readable", "writable", "hidden"))
    sql("CREATE ROLE clerk LOGIN PASSWORD 'secret'")
    sql(f"GRANT SELECT ON topics.{readable} TO clerk")
    sql(f"GRANT INSERT ON topics.{writable} TO clerk")
    login: dict[str, Any] = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "SCRAM-SHA-256"}
    login |= {"sasl_username": "clerk", "sasl_password": "secret"}
    denied = KafkaError.TOPIC_AUTHORIZATION_FAILED
    send(producer(), readable, *plain("a"))
    equal("with SELECT", values(readable, **login), ["a"])
    equal("with SCRAM-SHA-512", values(readable, **login | {"sasl_mechanism": "SCRAM-SHA-512"}), ["a"])
    equal("with INSERT", send(producer(**login), writable, *plain("b")), [0])
    refused("without INSERT", lambda: send(producer(**login), readable, *plain("c")), denied)
    reader = brokers.assigned(writable, 1, **login)
    message = reader.poll(20)
    equal("without SELECT", message is not None and message.error() and message.error().code(), denied)
    client = admin.AdminClient(config(**login))
    equal(
        "visible topics",
        {readable, writable, hidden} & set(client.list_topics(timeout=20).topics),
        {readable, writable},
    )
    creation = [admin.NewTopic("sasl_new", 1, 1)]
    refused("creating", lambda: result(client.create_topics(creation)), denied, KafkaError.CLUSTER_AUTHORIZATION_FAILED)
    refused("deleting records", lambda: result(client.delete_records([TopicPartition(readable, 0, 1)])), denied)
    refused("deleting a topic", lambda: result(client.delete_topics([readable])), denied)
    equal("after the refusals", values(readable), ["a"])
    codes: list[int] = []
    wrong = producer(**login | {"sasl_password": "wrong", "error_cb": lambda error: codes.append(error.code())})
    soon("a wrong password is refused", lambda: wrong.poll(0.1) >= 0 and KafkaError._AUTHENTICATION in codes)


def confluent_autocreate() -> None:
    equal("offsets", send(producer(), "confluent.auto-created", *plain("a")), [0])
    equal("records", values("confluent.auto-created"), ["a"])
    client = consumer()
    error = client.list_topics("confluent_absent", 20).topics["confluent_absent"].error
    equal("a consumer creates nothing", error and error.code(), KafkaError.UNKNOWN_TOPIC_OR_PART)


def confluent_compaction() -> None:
    settings = (
        "cleanup_policy = 'compact', segment_ms = 100, min_cleanable_dirty_ratio = 0.01, delete_retention_ms = 100"
    )
    topic, client = create("confluent_compaction", settings), producer(compression_type="lz4")
    for version in range(5):
        send(client, topic, *({"key": f"k{n}", "value": f"{version}" * 100} for n in range(3)))
    send(client, topic, {"key": "k1", "value": None})

    def kept() -> list[Any]:
        send(client, topic, {"key": "filler", "value": "x"})
        return [
            (m.offset(), text(m.key()), text(m.value())) for m in read(topic, check_crcs=True) if m.key() != b"filler"
        ]

    soon("what compaction keeps", kept, [(12, "k0", "4" * 100), (14, "k2", "4" * 100)])


def confluent_retention() -> None:
    aged, full = (
        create("confluent_aged", "retention_ms = 3600000"),
        create("confluent_full", "retention_bytes = 100000"),
    )
    client = producer(linger_ms=0)
    send(client, aged, *[{"value": "old", "timestamp": int(time.time() - 7200) * 1000}] * 3)
    send(client, aged, {"value": "new", "timestamp": int(time.time() + 1800) * 1000})
    for _ in range(50):
        send(client, full, {"value": os.urandom(10000)})
    soon("retention by size keeps about 10 of 50", lambda: 38 <= total("start_offset", full) <= 42)
    soon("the newest records", lambda: [m.offset() for m in read(full)] == [*range(total("start_offset", full), 50)])
    equal("a backfill stays", values(aged), ["old", "old", "old", "new"])
    sql(f"ALTER TOPIC {aged} SET (retention_ms = 1)")
    soon("retention by time", lambda: values(aged), ["new"])


def external(client: str, name: str) -> None:
    if client == "java":
        tree = Path(os.environ["KAFKA_JARS"])
        jars = [str(jar) for each in JARS for jar in sorted(tree.rglob(f"{each}-[0-9]*.jar"))[-1:]]
        require(f"{tree} lacks one of {JARS}", len(jars) == len(JARS), jars)
        command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", ":".join(jars), f"{HERE}/Clients.java"]
    else:
        command = ["node", f"{HERE}/clients.js"]
    arguments = [str(timed(f"{client}_times"))] if name == "times" else []
    require(f"{client} has failed", subprocess.call([*command, name, *arguments]) == 0)
    if name == "produce":
        for codec in CODECS if client == "java" else CODECS[:2]:
            check_stored(f"{client}_{codec}")


CHECKS: dict[str, Callable[[], None]] = {
    f"{client}.{name}": functools.partial(external, client, name)
    for client in ("java", "kafkajs")
    for name in ("produce", "groups", "consumers", "times", "transactions", "admin")
    if (client, name) != ("kafkajs", "consumers")
} | {
    name.replace("_", "."): function for name, function in globals().items() if name.startswith(("kcat_", "confluent_"))
}


def passes(name: str) -> bool:
    began, log = time.monotonic(), Path(f"{name}.log")
    command = [sys.executable, "-Bm", __spec__.name, "--check", name]
    # The working directory is no longer the repository's root.
    path = os.pathsep.join(filter(None, [os.getenv("PYTHONPATH"), str(ROOT)]))
    env = os.environ | {"PYTHONPATH": path}
    with (
        log.open("a") as out,
        subprocess.Popen(command, stdout=out, stderr=out, env=env, start_new_session=True) as process,
    ):
        try:
            process.wait(CHECK_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            print(f"not finished within {CHECK_SECONDS_MAX} s", file=out)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    detail = "\n" + log.read_text(errors="replace")[-4000:] if process.returncode else ""
    print(f"{'FAIL' if process.returncode else 'ok':6}{name} ({time.monotonic() - began:.0f} s){detail}", flush=True)
    return not process.returncode


def pin_coordinator() -> None:
    """Clients do not repeat a LeaveGroup that meets a moved coordinator. `faults.py` covers such moves."""
    sql("SET CLUSTER SETTING lease_preferences = '[[+zone=z1]]'")
    leaders = "SELECT DISTINCT locality FROM isochrone.placement LEFT JOIN isochrone.nodes ON node = leader"
    until("the first node leads all shards", lambda: sql(leaders) == [("zone=z1",)])


def main(options: argparse.Namespace) -> None:
    names = [name for name in CHECKS if options.only in (None, name, *name.split("."))]
    require(f"no such check; there are {', '.join(CHECKS)}", names)
    for variable in {"KAFKA_JARS", "NODE_PATH"} & set(os.environ):
        os.environ[variable] = ":".join(map(os.path.abspath, os.environ[variable].split(":")))
    with brokers.running(options.nodes), ThreadPoolExecutor(3) as pool:
        pin_coordinator()
        failed = [name for name, passed in zip(names, pool.map(passes, names)) if not passed]
        print(f"{len(names) - len(failed)} passed, {len(failed)} failed")
        require(", ".join(failed), not failed)


if __name__ == "__main__":
    parser = brokers.parser(__doc__)
    parser.add_argument("--only", metavar="NAME")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=3)
    parser.add_argument("--check", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.check:
        CHECKS[arguments.check]()
        os._exit(0)  # Without waiting for the clients that are still open.
    brokers.launch(arguments, main)
