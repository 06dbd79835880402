"""A cluster whose nodes each have a network namespace, as clients and a load balancer see it."""

import contextlib
import http.client
from collections.abc import Iterator
from typing import Any

import psycopg

from harness.checks import CommandFailure
from harness.nodes import Cluster

FLAGS = "--insecure", "--memory=512MB", "--default-isolation=read-committed"
REQUEST_SECONDS_MAX, PROBE_SECONDS_MAX = 30, 3
Rows = list[tuple[Any, ...]]


@contextlib.contextmanager
def requesting() -> Iterator[None]:
    """Turns the errors of all protocols into CommandFailure."""
    try:
        yield
    except (psycopg.Error, OSError, http.client.HTTPException) as error:
        code = getattr(error, "sqlstate", None) or type(error).__name__
        raise CommandFailure(f"{code} {' '.join(str(error).split()):.200}") from error


class Hosts(Cluster):
    def url(self, node: int) -> str:
        return f"postgresql://root@{self.address('sql', node)}/isochrone?sslmode=disable"

    def connect(self, node: int) -> psycopg.Connection:
        return psycopg.connect(self.url(node), autocommit=True, connect_timeout=REQUEST_SECONDS_MAX)

    def sql(self, statement: str, node: int = 1) -> Rows:
        with requesting(), self.connect(node) as session:
            session.execute(f"SET statement_timeout = '{REQUEST_SECONDS_MAX}s'")
            cursor = session.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def request(
        self, service: str, node: int, path: str, body: str | None = None, seconds: int = REQUEST_SECONDS_MAX
    ) -> str:
        connection = http.client.HTTPConnection(self.address(service, node), timeout=seconds)
        with requesting(), contextlib.closing(connection):
            connection.request("POST" if body else "GET", path, body)
            response = connection.getresponse()
            text = response.read().decode()
        if response.status != 200:
            raise CommandFailure(f"HTTP {response.status} {text.strip():.200}")
        return text

    def is_ready(self, node: int) -> bool:
        with contextlib.suppress(CommandFailure):
            self.request("http", node, "/health/ready", seconds=PROBE_SECONDS_MAX)
            return True
        return False

    def split(self, table: str, keys: range) -> None:
        self.sql(f"ALTER TABLE {table} SPLIT AT VALUES {', '.join(f'({key})' for key in keys)}")

    def is_settled(self) -> bool:
        """Whether all nodes are ready, and each shard has a leader and its replicas in place."""
        self.require_running()
        shards = self.sql("SELECT leader, state FROM isochrone.placement")
        is_placed = all(leader and state == "in place" for leader, state in shards)
        return is_placed and all(map(self.is_ready, self.founders()))
