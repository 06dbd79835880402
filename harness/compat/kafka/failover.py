"""Checks that the clients of one version of confluent-kafka go on when a leader moves or is killed.

    pip install --target /tmp/confluent-2.4.0 confluent-kafka==2.4.0
    PYTHONPATH=/tmp/confluent-2.4.0 ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.kafka.failover 2.4.0

librdkafka 2.4.0 to 2.6.1 follows a new leader only if the leader epoch has risen. An idempotent producer, a
transactional one, a member of a group and a consumer without one live through all faults. A killed node stays
down until each of them has gone on. Needs iproute2 and psycopg.
"""

import argparse
import contextlib
import functools
from typing import Any

import confluent_kafka
from confluent_kafka import OFFSET_BEGINNING, KafkaException, TopicPartition

from harness.checks import CommandFailure, check, check_sequence, require, until
from harness.compat.kafka import brokers
from harness.compat.kafka.brokers import sql

TOPIC = "failover"
RECORDS = 50
WAIT_SECONDS = 60


def config(**settings: Any) -> dict[str, Any]:
    """Without a setting that came with version 2.5."""
    return {key: value for key, value in brokers.config(**settings).items() if key != "enable.metrics.push"}


class Clients:
    def __init__(self) -> None:
        self.plain = confluent_kafka.Producer(config(enable_idempotence=True))
        self.transactional = confluent_kafka.Producer(config(transactional_id=TOPIC))
        self.transactional.init_transactions(WAIT_SECONDS)
        self.member, self.lone = (
            confluent_kafka.Consumer(config(group_id=name, auto_offset_reset=reset, enable_auto_commit=False))
            for name, reset in (("members", "earliest"), ("lone", "error"))
        )
        self.member.subscribe([TOPIC])
        self.lone.assign([TopicPartition(TOPIC, 0, OFFSET_BEGINNING)])

    def close(self) -> None:
        self.member.close()
        self.lone.close()

    def write(self, values: list[bytes]) -> None:
        for value in values[::2]:
            self.plain.produce(TOPIC, value)
        require("the producer has not gone on", self.plain.flush(WAIT_SECONDS) == 0)
        self.transactional.begin_transaction()
        for value in values[1::2]:
            self.transactional.produce(TOPIC, value)
        self.transactional.commit_transaction(WAIT_SECONDS)

    def commit(self, message: Any) -> bool:
        try:
            return not self.member.commit(message=message, asynchronous=False)[0].error
        except KafkaException as error:
            raise CommandFailure(str(error)) from None

    def exchange(self, when: str) -> int:
        """Writes records and reads them. Returns the leader epoch of the last one."""
        values = [f"{when} {n}".encode() for n in range(RECORDS)]
        self.write(values)
        for name, client in ("consumer", self.lone), ("member", self.member):
            messages = client.consume(RECORDS, WAIT_SECONDS)
            seen = [message.error() or message.value() for message in messages]
            check_sequence(f"{when}: the {name} reads each record once", seen, values[::2] + values[1::2])
        until("the member commits", lambda: self.commit(messages[-1]))
        return messages[-1].leader_epoch() or 0


def broker() -> int:
    """The leader that a new client is sent to."""
    client = confluent_kafka.Producer(config())
    return int(client.list_topics(TOPIC, WAIT_SECONDS).topics[TOPIC].partitions[0].leader)


def is_replaced(node: int) -> bool:
    return broker() not in (-1, node)


def transfer(target: int) -> bool:
    ((shard,),) = sql("SELECT shard FROM isochrone.topic_partitions")
    sql(f"ALTER SHARD {shard} TRANSFER LEADER TO {target}")
    return broker() == target


def main(options: argparse.Namespace) -> None:
    found = confluent_kafka.libversion()[0]
    require(f"librdkafka is not {options.version}", found == options.version, found)
    with brokers.running(3) as cluster:
        sql(f"CREATE TOPIC {TOPIC}")
        with contextlib.closing(Clients()) as clients:
            epochs = [clients.exchange("at first")]
            for turn in range(1, options.kills + 1):
                victim = until("the partition has a leader", lambda: max(broker(), 0))
                cluster.kill(victim)
                clients.exchange(f"after kill {turn}")
                # A producer at another node may have written before Metadata had named the new leader.
                until("another node leads", functools.partial(is_replaced, victim))
                epochs.append(clients.exchange(f"under new leader {turn}"))
                cluster.start(victim)
                until("the node leads again", functools.partial(transfer, victim))
                epochs.append(clients.exchange(f"after transfer {turn}"))
            check("the leader epoch rises each time", epochs == sorted(set(epochs)), epochs)


if __name__ == "__main__":
    parser = brokers.parser(__doc__)
    parser.add_argument("version", help="the version of librdkafka that must be found")
    parser.add_argument("--kills", type=int, default=2)
    brokers.launch(parser.parse_args(), main)
