#!/usr/bin/env python3
"""Copies topics to another broker, and translates the offsets that groups have committed in them.

    move_topics.py old.properties new.properties TOPIC..

Each file has settings of librdkafka, one NAME=VALUE a line. Stop the topics' producers and consumers first.
The old broker is only read. Needs confluent-kafka. See docs/guides/kafka-tools.md.
"""

import contextlib
import sys
from pathlib import Path
from typing import Any

import confluent_kafka as kafka
from confluent_kafka import admin

WAIT_SECONDS = 60
SETTINGS = """cleanup.policy retention.ms retention.bytes segment.ms segment.bytes min.cleanable.dirty.ratio
    min.compaction.lag.ms max.compaction.lag.ms delete.retention.ms max.message.bytes
    message.timestamp.after.max.ms"""
TIMESTAMP_TYPE = "message.timestamp.type"


def properties(path: str) -> dict[str, Any]:
    lines = (line.strip() for line in Path(path).read_text().splitlines())
    pairs = (line.partition("=") for line in lines if line and not line.startswith("#"))
    return {name.strip(): value.strip() for name, _, value in pairs}


def result(futures: dict[Any, Any]) -> Any:
    (future,) = futures.values()
    return future.result(WAIT_SECONDS)


def committed(client: Any, topics: list[str]) -> dict[str, list[Any]]:
    """The offsets in these topics, by group."""
    listing = client.list_consumer_groups().result(WAIT_SECONDS)
    if listing.errors:
        sys.exit(f"the groups cannot be listed: {listing.errors}")
    groups = {}
    for group in listing.valid:
        request = kafka.ConsumerGroupTopicPartitions(group.group_id)
        found = result(client.list_consumer_group_offsets([request])).topic_partitions
        if errors := [each.error for each in found if each.error]:
            sys.exit(f"the offsets of group {group.group_id} cannot be read: {errors}")
        if offsets := [each for each in found if each.topic in topics and each.offset >= 0]:
            if group.state != kafka.ConsumerGroupState.EMPTY:
                sys.exit(f"group {group.group_id} still has members")
            groups[group.group_id] = offsets
    return groups


class Move:
    def __init__(self, old: dict[str, Any], new: dict[str, Any]) -> None:
        self.old, self.new = old, new
        self.source, self.target = admin.AdminClient(old), admin.AdminClient(new)

    def topic(self, name: str, offsets: list[Any]) -> None:
        """Copies the topic, and translates `offsets` in place."""
        partitions = len(result(self.source.describe_topics(kafka.TopicCollection([name]))).partitions)
        entries = result(self.source.describe_configs([admin.ConfigResource("topic", name)]))
        config = {key: entries[key].value for key in SETTINGS.split() if key in entries}
        result(self.target.create_topics([admin.NewTopic(name, partitions, config=config)]))
        settings = {"enable.idempotence": True, "compression.type": "lz4", "message.max.bytes": 64 << 20}
        settings["batch.size"] = min(int(config["max.message.bytes"]) // 2, 1 << 20)
        producer = kafka.Producer(settings | self.new)
        count = 0
        for n in range(partitions):
            count += self.partition(producer, name, n, [each for each in offsets if each.partition == n])
        # LogAppendTime would have replaced the timestamps during the copy.
        value, operation = entries[TIMESTAMP_TYPE].value, admin.AlterConfigOpType.SET
        entry = admin.ConfigEntry(TIMESTAMP_TYPE, value, incremental_operation=operation)
        resource = admin.ConfigResource("topic", name, incremental_configs=[entry])
        result(self.target.incremental_alter_configs([resource]))
        print(f"topic {name}: {count} records in {partitions} partitions")

    def partition(self, producer: Any, topic: str, partition: int, offsets: list[Any]) -> int:
        """The copy has no gaps, so a group's new offset is the number of records before its old one."""
        where, count, translated = f"partition {partition} of {topic}", 0, [0] * len(offsets)

        def delivered(error: Any, _: Any) -> None:
            if error:
                sys.exit(f"{where} cannot be written: {error}")

        def end(client: Any) -> int:
            request = {kafka.TopicPartition(topic, partition): admin.OffsetSpec.latest()}
            level = kafka.IsolationLevel.READ_UNCOMMITTED
            return int(result(client.list_offsets(request, isolation_level=level)).offset)

        settings = {"group.id": "move-topics", "enable.auto.commit": False, "enable.partition.eof": True}
        settings |= {"isolation.level": "read_committed", "auto.offset.reset": "error"}
        with contextlib.closing(kafka.Consumer(self.old | settings)) as consumer:
            consumer.assign([kafka.TopicPartition(topic, partition, kafka.OFFSET_BEGINNING)])
            record: Any
            while (record := consumer.poll(WAIT_SECONDS)) is not None and not record.error():
                fields = {"timestamp": record.timestamp()[1], "headers": record.headers() or []}
                while True:
                    try:
                        producer.produce(topic, record.value(), record.key(), partition, delivered, **fields)
                        break
                    except BufferError:
                        producer.poll(1)  # The queue empties, or a delivery times out.
                producer.poll(0)
                count += 1
                translated = [count if record.offset() < o.offset else n for o, n in zip(offsets, translated)]
        if record is None or record.error().code() != kafka.KafkaError._PARTITION_EOF:
            sys.exit(f"{where} cannot be read: {'timeout' if record is None else record.error()}")
        producer.flush()
        if record.offset() != end(self.source):
            sys.exit(f"{where} still has a producer or an open transaction")
        if count != end(self.target):
            sys.exit(f"the copy of {where} has another producer")
        for each, offset in zip(offsets, translated):
            each.offset = offset
        return count

    def run(self, topics: list[str]) -> None:
        groups = committed(self.source, topics)
        for name in topics:
            self.topic(name, [each for offsets in groups.values() for each in offsets if each.topic == name])
        for group, offsets in sorted(groups.items()):
            # The old broker's leader epochs mean nothing to the new one.
            fresh = [kafka.TopicPartition(o.topic, o.partition, o.offset, o.metadata or "") for o in offsets]
            request = kafka.ConsumerGroupTopicPartitions(group, fresh)
            written = result(self.target.alter_consumer_group_offsets([request])).topic_partitions
            if errors := [each.error for each in written if each.error]:
                sys.exit(f"the offsets of group {group} cannot be written: {errors}")
            print(f"group {group}: {len(offsets)} offsets")


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    try:
        Move(properties(sys.argv[1]), properties(sys.argv[2])).run(sys.argv[3:])
    except (kafka.KafkaException, OSError) as failure:
        sys.exit(str(failure) or "a broker has not answered")
