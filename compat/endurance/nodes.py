"""A cluster that serves SQL, topics and keys, for the long runs. See `../kafka/brokers.py` for where it runs."""

import re
import sys
import urllib.request
from http.client import HTTPException
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "kafka"))

import brokers
import cluster

__all__ = ["brokers", "cluster"]


class Nodes(brokers.Brokers):
    def command(self, node: int) -> list[str]:
        return [*super().command(node), "--etcd", cluster.address(node)]

    def check_replicas(self) -> None:
        """A node that finds damage heals itself, and would then agree. So the logs are read too."""

        def compared() -> list[tuple[int, int, bool]]:
            rows = brokers.sql("SELECT shard, node, agrees FROM isochrone.checksums")
            return rows if all(agrees is not None for *_, agrees in rows) else []

        rows = brokers.until("every replica gives its checksum", compared)
        brokers.check(f"the checksums of {len(rows)} replicas agree", all(agrees for *_, agrees in rows), rows)
        logs = "".join(log.read_text(errors="replace") for log in Path().glob("node*.log"))
        damage = re.findall(r"^.*(?:corrupt|damage|quarantine).*", logs, re.MULTILINE)
        brokers.check("no node has found damage", not damage, damage)


def http(url: str, body: bytes | None = None) -> str:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, body, timeout=10) as answer:
            return answer.read().decode()
    except (OSError, HTTPException) as error:
        raise brokers.CommandFailure(f"{url}: {error}") from None


def storage_metrics(node: int) -> dict[str, int]:
    found = re.findall(r"^isochrone_storage_(\w+) (\d+)", http(f"http://127.0.0.1:{8440 + node}/metrics"), re.MULTILINE)
    return {name: int(value) for name, value in found}
