"""A cluster that serves SQL, topics and keys, for the long runs. See `../kafka/brokers.py` for where it runs."""

import re
import urllib.request
from http.client import HTTPException
from pathlib import Path

from harness.checks import CommandFailure, check, until
from harness.compat.kafka import brokers
from harness.nodes import fixed_port

__all__ = ["brokers"]
NODES = 1, 2, 3


class Nodes(brokers.Brokers):
    def __init__(self, size: int, memory: str = "1GB") -> None:
        super().__init__(size, memory)
        self.services = ["kafka", "etcd"]

    def check_replicas(self) -> None:
        """A node that finds damage heals itself, and would then agree. So the logs are read too."""

        def compared() -> list[tuple[int, int, bool]]:
            rows = brokers.sql("SELECT shard, node, agrees FROM isochrone.checksums")
            return rows if all(agrees is not None for *_, agrees in rows) else []

        rows = until("every replica gives its checksum", compared)
        check(f"the checksums of {len(rows)} replicas agree", all(agrees for *_, agrees in rows), rows)
        logs = "".join(log.read_text(errors="replace") for log in Path().glob("node*.log"))
        damage = re.findall(r"^.*(?:corrupt|damage|quarantine).*", logs, re.MULTILINE)
        check("no node has found damage", not damage, damage)


def http(service: str, node: int, path: str, body: bytes | None = None) -> str:
    url = f"http://127.0.0.1:{fixed_port(service, node)}{path}"
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, body, timeout=10) as answer:
            return answer.read().decode()
    except (OSError, HTTPException) as error:
        raise CommandFailure(f"{url}: {error}") from None


def storage_metrics(node: int) -> dict[str, int]:
    found = re.findall(r"^isochrone_storage_(\w+) (\d+)", http("http", node, "/metrics"), re.MULTILINE)
    return {name: int(value) for name, value in found}
