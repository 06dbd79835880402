"""Nodes that serve Kafka's protocol, and what the scripts that use them share.

The binary is $ISOCHRONE_BIN. The ports are fixed, so this runs in a network namespace of its own. Data and
logs go to a new directory in $TMPDIR, which stays if the script fails.
"""

import argparse
import contextlib
import fcntl
import os
import subprocess
import sys
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    Producer,
    TopicPartition,
)

from harness.checks import CommandFailure, Failure, require
from harness.namespaces import isolate
from harness.nodes import Cluster, fixed_port
from harness.processes import directory

RECORD_BYTES = 1024
BATCH_BYTES = 1_000_000
MIB = 1 << 20


def bootstrap() -> str:
    return os.environ["KAFKA_BROKERS"]


def database(node: int = 1) -> str:
    return f"postgresql://root@127.0.0.1:{fixed_port('sql', node)}/isochrone?connect_timeout=10"


def connect(node: int = 1) -> psycopg.Connection[Any]:
    connection = psycopg.connect(database(node), autocommit=True)
    connection.execute("SET statement_timeout = '60s'")
    return connection


def sql(statement: str, node: int = 1) -> list[Any]:
    """Runs a statement in a new session. An error that a fault can cause becomes a CommandFailure."""
    try:
        with connect(node) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []
    except psycopg.OperationalError as error:
        raise CommandFailure(f"{statement}: {error}") from None


def total(column: str, topic: str) -> int:
    """The sum of a column of isochrone.topic_partitions."""
    return int(sql(f"SELECT sum({column}) FROM isochrone.topic_partitions WHERE topic = '{topic}'")[0][0] or 0)


class Brokers(Cluster):
    """One node or three. Each is in a zone of its own, so that a constraint can move replicas off it."""

    def __init__(self, size: int, memory: str = "1GB") -> None:
        flags = [f"--memory={memory}", "--locality=zone=z{n}"]
        super().__init__(size, flags, services=["kafka"], port=fixed_port, work=Path())
        os.environ["KAFKA_BROKERS"] = ",".join(self.address("kafka", node) for node in self.founders())

    def serves(self, node: int) -> object:
        return super().serves(node) and sql("SELECT count(*) FROM pg_class", node)

    def figures(self, file: str, node: int = 1) -> dict[str, int]:
        """The numbers in a file of /proc for a node."""
        lines = (line.split() for line in Path(f"/proc/{self.nodes[node].pid}/{file}").read_text().splitlines())
        return {words[0].rstrip(":"): int(words[1]) for words in lines if words[1:] and words[1].isdigit()}

    def written(self) -> int:
        io = self.figures("io")
        return io["write_bytes"] - io["cancelled_write_bytes"]


@contextlib.contextmanager
def workspace() -> Iterator[None]:
    with directory(keep=True) as work, contextlib.chdir(work):
        yield


@contextlib.contextmanager
def running(size: int) -> Iterator[Brokers]:
    with workspace(), Brokers(size) as brokers:
        yield brokers


def parser(description: str | None) -> argparse.ArgumentParser:
    return argparse.ArgumentParser(description=description, formatter_class=argparse.RawTextHelpFormatter)


def launch(options: argparse.Namespace, main: Callable[[argparse.Namespace], None]) -> None:
    """Runs `main` in a new namespace."""
    isolate()
    try:
        main(options)
    except Failure as error:
        sys.exit(f"FAIL  {error}")


def config(**settings: Any) -> dict[str, Any]:
    """Settings of librdkafka. An underscore stands for a dot."""
    common = {"bootstrap.servers": bootstrap(), "enable.metrics.push": False, "log_level": 2}
    common |= {"reconnect.backoff.max.ms": 1000, "socket.nagle.disable": True}
    return common | {name if name.endswith("_cb") else name.replace("_", "."): v for name, v in settings.items()}


def producer(**settings: Any) -> Any:
    return Producer(config(**{"enable_idempotence": True} | settings))


def consumer(group: str = "", **settings: Any) -> Any:
    defaults = {"group_id": group or str(uuid.uuid4()), "auto_offset_reset": "earliest"}
    common = {"enable_auto_commit": False, "isolation_level": "read_committed"}
    if settings.get("group_protocol") != "consumer":
        common["heartbeat_interval_ms"] = 300
    return Consumer(config(**defaults | common | settings))


def assigned(topic: str, partitions: int, **settings: Any) -> Any:
    """A consumer at the start of the topic, which joins no group."""
    client = consumer(**settings)
    client.assign([TopicPartition(topic, n, OFFSET_BEGINNING) for n in range(partitions)])
    return client


def read(topic: str, partitions: int = 1, **settings: Any) -> Iterator[Any]:
    """The topic's records, until each partition has been at its end."""
    settings |= {"enable_partition_eof": True, "fetch_wait_max_ms": 50, "fetch_queue_backoff_ms": 10}
    with contextlib.closing(assigned(topic, partitions, **settings)) as client:
        unfinished = set(range(partitions))
        while unfinished:
            message = client.poll(40)
            require(f"{topic}: partitions {unfinished} give neither a record nor their end", message is not None)
            if not (error := message.error()):
                yield message
            else:
                require(f"reading {topic}", error.code() == KafkaError._PARTITION_EOF, error)
                unfinished.discard(message.partition())


def kcat_command(*arguments: str, **settings: object) -> list[str]:
    options = [f"-X{name.replace('_', '.')}={value}" for name, value in settings.items()]
    return ["kcat", "-b", bootstrap(), *options, *arguments]


@contextlib.contextmanager
def child(command: list[str], **options: Any) -> Iterator[Any]:
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def pump(topic: str, more: Callable[[int], bool]) -> int:
    """Produces random records in large batches with kcat while `more(count)`. Returns the acknowledged count."""
    noise = (os.urandom(RECORD_BYTES).replace(b"\n", b" ") + b"\n" for _ in range(32 * 1024))
    blocks = [b"".join(next(noise) for _ in range(1024)) for _ in range(32)]
    settings = {"batch_size": BATCH_BYTES, "linger_ms": 200, "queue_buffering_max_kbytes": 32768}
    command = kcat_command("-P", "-t", topic, enable_idempotence="true", message_timeout_ms=60000, **settings)
    count = 0
    with child(command, stdin=subprocess.PIPE) as kcat:
        fcntl.fcntl(kcat.stdin, fcntl.F_SETPIPE_SZ, MIB)
        while more(count):
            kcat.stdin.write(blocks[count // 1024 % len(blocks)])
            count += 1024
        kcat.stdin.close()
        require("kcat could not deliver every record", kcat.wait(120) == 0)
    return count


def disk_use(root: str) -> int:
    size = 0
    for folder, _, names in os.walk(root):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                size += Path(folder, name).stat().st_blocks * 512
    return size


def percentile(values: list[float], percent: int) -> float:
    return sorted(values)[min(len(values) * percent // 100, len(values) - 1)] if values else float("nan")
