"""Measures topics against their aims: the rate of producing, the delay to a consumer, and the cost of publishing.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.bench.kafka [--only produce|latency|publish] [--seconds 20]

produce: requests of 1,000 random records of 1 KiB go to one node, against appends of that size with fdatasync.
    They hold one batch, and then one for each of 50 partitions. They are prepared and not idempotent, because a
    client library would take a core for itself.
latency: 500 records a second pass from a producer to a consumer through three nodes.
publish: pgbench on one node runs INSERT and publish against two INSERTs, in turns of a second.

The data goes to $TMPDIR, which must be on a disk. Needs iproute2, pgbench 15, confluent-kafka and psycopg.
"""

import argparse
import contextlib
import itertools
import os
import re
import socket
import statistics
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.checks import require
from harness.compat.kafka import brokers
from harness.compat.kafka.brokers import MIB, RECORD_BYTES, percentile, sql

REQUEST_RECORDS = 1000
NO_LEADER = (5, 6)
PARTITIONS = 3
PAYLOAD = "x" * 100
SECOND_STATEMENTS = {
    "insert": f"INSERT INTO outbox VALUES (:id, '{PAYLOAD}')",
    "publish": f"SELECT isochrone.publish('orders', CAST(CAST(:id AS bigint) AS text), '{PAYLOAD}')",
}


def row(name: str, ours: float, baseline: float | None = None, aim: str = "") -> None:
    comparison = f"{baseline:.2f} | {ours / baseline:.2f}" if baseline else " | "
    print(f"| {name} | {ours:.2f} | {comparison} | {aim} |", flush=True)


def append_rate(seconds: float) -> float:
    batch, size, began = os.urandom(REQUEST_RECORDS * RECORD_BYTES), 0, time.monotonic()
    with open("appends", "wb", buffering=0) as file:
        while time.monotonic() < began + seconds:
            size += file.write(batch)
            os.fdatasync(file)
        rate = size / MIB / (time.monotonic() - began)
    os.unlink("appends")
    os.sync()
    return rate


def processor_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def crc32c(data: bytes) -> int:
    table, crc = list(range(256)), 0xFFFFFFFF
    for _ in range(8):
        table = [entry >> 1 ^ (0x82F63B78 if entry & 1 else 0) for entry in table]
    for byte in data:
        crc = table[(crc ^ byte) & 255] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def varint(number: int) -> bytes:
    """For a number from 0 to 8191."""
    return bytes([number * 2] if number < 64 else [number * 2 & 127 | 128, number >> 6])


def random_batch(count: int) -> bytes:
    value = varint(RECORD_BYTES)
    records = [b"\0\0" + varint(n) + b"\1" + value + os.urandom(RECORD_BYTES) + b"\0" for n in range(count)]
    now = int(time.time() * 1000)
    batch = struct.pack(">hiqqqhii", 0, count - 1, now, now, -1, -1, -1, count)
    batch += b"".join(varint(len(record)) + record for record in records)
    return struct.pack(">qiibI", 0, len(batch) + 9, -1, 2, crc32c(batch)) + batch


def produce_request(topic: bytes, partitions: int) -> bytes:
    """Version 3, with acks=all and a batch for each partition."""
    request = struct.pack(">hhih5shhiih", 0, 3, 0, 5, b"bench", -1, -1, 30000, 1, len(topic)) + topic
    request += struct.pack(">i", partitions)
    for partition in range(partitions):
        batch = random_batch(REQUEST_RECORDS // partitions)
        request += struct.pack(">ii", partition, len(batch)) + batch
    return struct.pack(">i", len(request)) + request


def flood(topic: bytes, partitions: int, seconds: float) -> tuple[int, float]:
    """Sends prepared requests, five in flight. Returns the acknowledged records, and the seconds they took."""
    requests = itertools.cycle([produce_request(topic, partitions) for _ in range(4)])
    host, port = brokers.bootstrap().split(":")
    with socket.create_connection((host, int(port)), timeout=60) as link, link.makefile("rb") as answers:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        began, count, in_flight = time.monotonic(), 0, 0
        while (sending := time.monotonic() < began + seconds) or in_flight:
            if sending and in_flight < 5:
                link.sendall(next(requests))
                in_flight += 1
                continue
            answer = answers.read(int.from_bytes(answers.read(4)))
            require("the node has closed the connection", answer)
            for _, error, _, _ in struct.iter_unpack(">ihqq", answer[14 + len(topic) : -4]):
                require("the error code of Produce", error == 0 or error in NO_LEADER, error)
                count += 0 if error else REQUEST_RECORDS // partitions
            in_flight -= 1
        return count, time.monotonic() - began


def produce_to(partitions: int, seconds: float) -> None:
    with brokers.running(1) as node:
        sql(f"CREATE TOPIC firehose WITH (partitions = {partitions})")
        baselines, pid = [append_rate(seconds * 0.15)], node.nodes[1].pid
        written, server = node.written(), processor_seconds(pid)
        count, elapsed = flood(b"firehose", partitions, seconds * 0.6)
        require("no record was acknowledged", size := count * RECORD_BYTES)
        require("records are missing", brokers.total("end_offset", "firehose") == count)
        # What the node still writes for these records counts too.
        for _ in range(20):
            before = node.written()
            time.sleep(1)
            if node.written() - before < MIB:
                break
        written, server = node.written() - written, processor_seconds(pid) - server
        baselines.append(append_rate(seconds * 0.15))
        name = f"Produce against appends, MiB/s, partitions: {partitions}"
        row(name, size / MIB / elapsed, statistics.mean(baselines), "ratio >= 0.33")
        row("Appends before against after, MiB/s", baselines[0], baselines[1])
        row("Bytes written a byte", written / size, aim="< 3")
        row("The node's CPU seconds against the elapsed", server, elapsed)
        row("The node's CPU seconds a GiB", server * 1024 * MIB / size)


def produce(seconds: float) -> None:
    for partitions in 1, 50:
        produce_to(partitions, seconds)


def delays(topic: str, send: Callable[[int], float], rate: int, seconds: float) -> list[float]:
    """The milliseconds from the time that `send(n)` returns until record n is read, after a second to warm up."""
    count = int(rate * (seconds + 1))
    with contextlib.closing(brokers.assigned(topic, PARTITIONS)) as client, ThreadPoolExecutor(1) as pool:

        def receive(count: int) -> dict[int, float]:
            arrivals: dict[int, float] = {}
            while len(arrivals) < count:
                message = client.poll(30)
                require("a record has not come", message is not None and not message.error())
                arrivals[int(message.key())] = time.monotonic()
            return arrivals

        for n in range(count, count + 30):
            send(n)
        receive(30)
        receiver, began, sent = pool.submit(receive, count), time.monotonic(), []
        for n in range(count):
            time.sleep(max(0, began + n / rate - time.monotonic()))
            sent.append(send(n))
        arrivals = receiver.result()
    return [1000 * (arrivals[n] - sent[n]) for n in range(rate, count)]


def latency(seconds: float) -> None:
    with brokers.running(3):
        sql(f"CREATE TOPIC ticks WITH (partitions = {PARTITIONS})")
        client, value = brokers.producer(linger_ms=0), os.urandom(RECORD_BYTES)

        def send(n: int) -> float:
            sent = time.monotonic()
            client.produce("ticks", value, str(n), partition=n % PARTITIONS)
            client.poll(0)
            return sent

        times = delays("ticks", send, 500, seconds)
        client.flush(10)
        row("Producer to consumer, p50 in ms", percentile(times, 50))
        row("The same, p99, against the aim", percentile(times, 99), 20, "ratio <= 1")


def pgbench(script: str, clients: int) -> float:
    options = f"-n -M prepared -f {script}.sql -c {clients} -T 1 --max-tries 10"
    done = subprocess.run(
        ["pgbench", *options.split(), brokers.database()], capture_output=True, text=True, check=False
    )
    require("pgbench has failed", done.returncode == 0, done.stderr)
    return float(re.findall(r"tps = ([\d.]+)", done.stdout)[0])


def publish(seconds: float) -> None:
    with brokers.running(1), brokers.connect() as session:
        for table in "orders", "outbox":
            sql(f"CREATE TABLE {table} (id bigint PRIMARY KEY, item text)")
        for topic in "orders", "probes":
            sql(f"CREATE TOPIC {topic} WITH (partitions = {PARTITIONS})")
        for name, second in SECOND_STATEMENTS.items():
            first = "INSERT INTO orders VALUES (:id, 'tea')"
            Path(f"{name}.sql").write_text(f"\\set id random(1, {1 << 62})\nBEGIN;\n{first};\n{second};\nCOMMIT;\n")
        for clients in 1, 16:
            rates: dict[str, list[float]] = {name: [] for name in SECOND_STATEMENTS}
            for name in ("insert", "publish", "publish", "insert") * max(1, round(seconds / 8)):
                rates[name].append(pgbench(name, clients))
            ours, baseline = (statistics.median(rates[name]) for name in ("publish", "insert"))
            row(f"Publish against a second INSERT, tps, {clients} at once", ours, baseline, "ratio >= 1")

        def send(n: int) -> float:
            with session.transaction():
                session.execute("INSERT INTO orders VALUES (%s, 'tea')", [-n])
                session.execute("SELECT isochrone.publish('probes', %s::text, %s::text)", [str(n), PAYLOAD])
                return time.monotonic()

        times = delays("probes", send, 100, seconds / 5)
        row("From sending COMMIT to the consumer, p50 in ms", percentile(times, 50))
        row("The same, p99", percentile(times, 99))


PARTS = {"produce": produce, "latency": latency, "publish": publish}


def main(options: argparse.Namespace) -> None:
    sys.setswitchinterval(0.0005)
    print("| | Isochrone | Baseline | Ratio | Aim |\n|---|---|---|---|---|", flush=True)
    for name, part in PARTS.items():
        if options.only in (None, name):
            part(options.seconds)


if __name__ == "__main__":
    parser = brokers.parser(__doc__)
    parser.add_argument("--only", choices=PARTS)
    parser.add_argument("--seconds", type=float, default=20, help="for each part")
    brokers.launch(parser.parse_args(), main)
