"""Runs the commands of docs/guides/kafka-tools.md, as the page has them, and checks what they do.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.kafka.tools move
    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.kafka.tools registry VENV

`move` copies topics from a second node, which stands in for another broker. `registry` runs the Karapace that
is installed in the virtual environment VENV. Needs iproute2, psycopg and confluent-kafka, and for `registry`
also curl.
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from confluent_kafka import TopicPartition

from harness import ROOT
from harness.checks import check, check_sequence, require, until
from harness.compat.kafka import brokers
from harness.compat.kafka.brokers import sql
from harness.nodes import Cluster, fixed_port
from harness.processes import Process, run

DOCS = ROOT / "docs"
OLD, NEW = "127.0.0.1:19092", "127.0.0.1:9092"
TOPICS = {"orders": 3, "payments": 1}
REGISTRY = "http://127.0.0.1:8081"
WAIT_SECONDS = 60


def blocks(heading: str) -> list[str]:
    """The code of one section of the page."""
    section = (DOCS / "guides/kafka-tools.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"(?ms)^```\w+\n(.*?)^```", section)


@contextlib.contextmanager
def node(name: str, address: str, number: int) -> Iterator[None]:
    """A cluster of one node, which `sql` reaches under this number."""

    def port(service: str, _: int) -> int:
        return int(address.split(":")[1]) if service == "kafka" else fixed_port(service, number)

    Path(name).mkdir()
    with Cluster(1, ["--memory=512MB"], services=["kafka"], port=port, work=Path(name)):
        yield


def login(role: str) -> dict[str, str]:
    tls = {"security_protocol": "SASL_SSL", "ssl_ca_location": "ca.crt"}
    return tls | {"sasl_mechanism": "SCRAM-SHA-256", "sasl_username": role, "sasl_password": "secret"}


def fields(record: Any) -> tuple[Any, ...]:
    return record.key(), record.value(), record.timestamp()[1], record.headers()


def contents(address: str, topic: str) -> list[list[Any]]:
    records = list(brokers.read(topic, TOPICS[topic], bootstrap_servers=address))
    return [[each for each in records if each.partition() == n] for n in range(TOPICS[topic])]


def fill() -> Any:
    """Leaves gaps at the start, middle and end, and partition 2 empty. Returns the producer."""
    sql("CREATE TOPIC orders WITH (partitions = 3, retention_ms = -1)", 2)
    sql("CREATE TOPIC payments WITH (cleanup_policy = compact, message_timestamp_type = 'LogAppendTime')", 2)
    producer = brokers.producer(bootstrap_servers=OLD, transactional_id="filler")
    producer.init_transactions(WAIT_SECONDS)
    for turn in range(6):
        producer.begin_transaction()
        for n in range(100 * turn, 100 * turn + 100):
            key, value = b"\xff%d" % n if n % 7 else None, os.urandom(n) if n % 5 else None
            headers = [("a", b"\x00\n"), ("a", None), ("b", b"")][: n % 4]
            producer.produce("orders", value, key, n % 2, timestamp=10**12 - n, headers=headers)
            producer.produce("payments", value, b"%d" % n)
        require("the records are not delivered", producer.flush(WAIT_SECONDS) == 0)
        (producer.commit_transaction if turn % 2 and turn < 5 else producer.abort_transaction)(WAIT_SECONDS)
    return producer


def check_refusal(what: str, command: str, said: str) -> None:
    done = subprocess.run(["sh", "-ec", command], capture_output=True, text=True, check=False, timeout=120)
    check(f"{what} is refused", done.returncode and said in done.stderr, done.stderr)


def check_refusals(command: str, producer: Any) -> None:
    check_refusal("an existing topic", command, "TOPIC_ALREADY_EXISTS")
    sql("DROP TOPIC orders, payments")
    producer.begin_transaction()
    producer.produce("orders", b"open", partition=0)
    require("the record is not delivered", producer.flush(WAIT_SECONDS) == 0)
    check_refusal("an open transaction", command, "an open transaction")
    producer.abort_transaction(WAIT_SECONDS)
    with contextlib.closing(brokers.consumer("shipping", bootstrap_servers=OLD)) as member:
        member.subscribe(["orders"])
        require("the member gets no record", member.poll(WAIT_SECONDS) is not None)
        check_refusal("a group with a member", command, "still has members")


def move() -> None:
    command, grants = blocks("Move topics from another broker")
    shutil.copy(DOCS / "examples/move_topics.py", ".")
    producer = fill()
    # In the first transaction that commits, in an aborted one, and at the end.
    groups = {"shipping": [("orders", 0, 60), ("orders", 1, 120), ("orders", 2, 0)]}
    groups["billing"] = [("orders", 0, 306), ("payments", 0, 350)]
    for group, offsets in groups.items():
        with contextlib.closing(brokers.consumer(group, bootstrap_servers=OLD)) as client:
            client.commit(offsets=[TopicPartition(*each, "note") for each in offsets], asynchronous=False)
    print(run("sh", "-ec", command, timeout=120))
    sql(grants)

    old, new = ({topic: contents(address, topic) for topic in TOPICS} for address in (OLD, NEW))
    sizes = [len(records) for partitions in old.values() for records in partitions]
    require("the old broker has other records", sizes == [100, 100, 0, 200], sizes)
    for topic in TOPICS:
        copy, source = ([(r.partition(), *fields(r)) for p in side[topic] for r in p] for side in (new, old))
        check_sequence(f"{topic} has the same partitions, keys, values, times and headers", copy, source)
    query = "SELECT settings FROM isochrone.topics ORDER BY name"
    for (copied,), (given,) in zip(sql(query), sql(query, 2), strict=True):
        check(f"the settings {given} are kept", given and set(given) <= set(copied), copied)
    for group, offsets in groups.items():
        with contextlib.closing(brokers.consumer(group)) as client:
            found = client.committed([TopicPartition(*each[:2]) for each in offsets], WAIT_SECONDS)
        for (topic, n, offset), moved in zip(offsets, found, strict=True):
            left = [fields(each) for each in new[topic][n] if each.offset() >= moved.offset]
            require("an offset or its note is lost", moved.offset >= 0 and moved.metadata == "note", moved)
            expected = [fields(each) for each in old[topic][n] if each.offset() >= offset]
            check_sequence(f"{group}: offset {offset} of {topic}/{n} is now {moved.offset}", left, expected)
    with contextlib.closing(brokers.consumer("shipping", **login("shop"))) as member:
        member.subscribe(["orders"])
        unread = [r for _, n, offset in groups["shipping"] for r in old["orders"][n] if r.offset() >= offset]
        records = sorted(member.consume(len(unread), WAIT_SECONDS), key=lambda record: record.partition())
    check_sequence("the application's role goes on", list(map(fields, records)), list(map(fields, unread)))
    check_refusals(command, producer)


def registry(options: argparse.Namespace) -> None:
    role, start, register = blocks("Run a schema registry")
    variables = {"PATH": f"{options.venv}/bin:{os.environ['PATH']}"}

    def answer(karapace: Process, command: str) -> Any:
        def ask() -> Any:
            karapace.require_running()
            return json.loads(run("sh", "-ec", command, env={"PATH": os.environ["PATH"]}))

        return until("Karapace answers", ask, pause=1, seconds=WAIT_SECONDS)

    sql(role)
    with Process("karapace", ["sh", "-ec", start], env=variables, process_group=0) as karapace:
        first = answer(karapace, register)
        check("Karapace registers a schema", first == {"id": 1}, first)
        refused = answer(karapace, register.replace("--fail-with-body", "").replace("string", "int"))
        check("it refuses an incompatible one", refused.get("error_code") == 409, refused)
    subjects = sql("SELECT value_text::jsonb ->> 'subject' FROM topics._schemas")
    check("SQL reads it in the topic", subjects == [("orders-value",)], subjects)
    with Process("karapace", ["sh", "-ec", start], env=variables, process_group=0) as karapace:
        stored = answer(karapace, f"curl -sSf {REGISTRY}/schemas/ids/1")
        check("a new process has it", stored["schema"] == '"string"', stored)
        second = answer(karapace, register.replace("string", "bytes"))
        check("it takes over, and registers a compatible one", second == {"id": 2}, second)


def main(options: argparse.Namespace) -> None:
    os.environ["KAFKA_BROKERS"] = NEW
    os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    with brokers.workspace(), node("new", NEW, 1):
        shutil.copy("new/node1/certs/ca.crt", ".")
        if options.part == "registry":
            registry(options)
        else:
            with node("old", OLD, 2):
                move()


if __name__ == "__main__":
    parser = brokers.parser(__doc__)
    parts = parser.add_subparsers(dest="part", required=True)
    parts.add_parser("move")
    parts.add_parser("registry").add_argument("venv", type=lambda path: Path(path).resolve())
    brokers.launch(parser.parse_args(), main)
