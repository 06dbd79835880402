"""Runs a statement on Isochrone or PostgreSQL, and counts the rows that its plan reads.

Both counts come from EXPLAIN (ANALYZE, FORMAT JSON), so neither includes what triggers and the bodies of
functions read. PostgreSQL 15 rounds its counts to whole rows per loop.
"""

import contextlib
import dataclasses
import json
import re
import sys
import time
import urllib.request
from collections.abc import Iterator
from typing import Any

from psycopg import pq

from compat.sql.servers import Answer, Client, cluster, postgres

EXCESS_FACTOR, EXCESS_ROWS = 10, 100
OFFENDERS_SHARE_MAX = 0.01  # Fewer statements than this may read an excess of rows.
TIMED_OUT = "57014"
PREPARED_MAX = 200  # Beyond this a session deallocates all of its statements.


@dataclasses.dataclass(frozen=True)
class Statement:
    sql: str
    values: tuple[bytes | None, ...] = ()
    types: tuple[int, ...] = ()  # The oid of each parameter. The server infers those that are 0.
    formats: tuple[int, ...] = ()  # 1 marks a binary value.
    writes: bool = False  # If so, it runs in a block that is rolled back.

    def __str__(self) -> str:
        shown = ("NULL" if value is None else repr(value)[1:200] for value in self.values)
        values = ", ".join(f"${n} = {value}" for n, value in enumerate(shown, 1))
        return " ".join(self.sql.split()) + (f"; -- {values}" if values else ";")


class ExplainError(Exception):
    def __init__(self, answer: Answer) -> None:
        super().__init__(f"EXPLAIN failed with {answer.state} {answer.message}")
        self.state = answer.state


def excessive(ours: int, theirs: int) -> bool:
    return ours > EXCESS_FACTOR * theirs + EXCESS_ROWS


def sent_messages(http_port: int) -> int:
    """How many messages a node has sent to the others."""
    with urllib.request.urlopen(f"http://127.0.0.1:{http_port}/metrics") as answer:
        page = answer.read().decode()
    return sum(map(int, re.findall(r'(?m)^isochrone_net_frames_total\{.*"out"\} (\d+)', page)))


def plan_nodes(node: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield node
    for child in node.get("Plans", ()):
        yield from plan_nodes(child)


def scans_table(node: dict[str, Any]) -> bool:
    return "Relation Name" in node and node["Node Type"].endswith("Scan")


class Session:
    """A session of Isochrone. A lost connection ends the program, since the settings are lost with it."""

    name = "Isochrone"

    def __init__(self, port: int, database: str = "isochrone") -> None:
        self.port, self.database = port, database
        self.connection = pq.PGconn.connect(Client(port, database).address)
        self.connection.notice_handler = lambda _: None
        self.prepared: dict[tuple[str, tuple[int, ...]], bytes] = {}
        self.seconds = 0.0  # How long the last statement took, without decoding its rows.
        self.set("statement_timeout", "0")

    def require(self, sql: str) -> list[tuple[Any, ...]]:
        """Runs a statement that must succeed."""
        answer = self.run(Statement(sql))
        if answer.state:
            sys.exit(f"{self.name}: {answer.state} {answer.message}\n    {sql:.500}")
        return answer.rows

    def set(self, name: str, value: str) -> None:
        self.require("SET {} = '{}'".format(name, value.replace("'", "''")))

    def copy(self, table: str, lines: bytes) -> None:
        self.connection.send_query(f"COPY {table} FROM STDIN".encode())
        if (answer := Client.read(self.connection, lines)).state:
            sys.exit(f"{self.name}: COPY {table}: {answer.state} {answer.message}")

    def run(self, statement: Statement) -> Answer:
        if len(self.prepared) > PREPARED_MAX:
            self.prepared.clear()
            self.require("DEALLOCATE ALL")
        if statement.writes:
            self.connection.exec_(b"BEGIN")
        began = time.perf_counter()
        result = self.execute(statement)
        self.seconds = time.perf_counter() - began
        if self.connection.status != pq.ConnStatus.OK:
            sys.exit(f"{self.name} closed the connection in\n    {statement}")
        if statement.writes:
            self.connection.exec_(b"ROLLBACK")
        if result.status == pq.ExecStatus.FATAL_ERROR:
            return Answer(*((result.error_field(ord(field)) or b"lost").decode() for field in "CM"))
        columns, value = range(result.nfields), result.get_value
        rows = [tuple([value(row, i) for i in columns]) for row in range(result.ntuples)]
        return Answer(None, "", result.command_status, [*map(result.fname, columns)], (), rows)

    def execute(self, statement: Statement) -> pq.abc.PGresult:
        """A statement with parameters stays prepared, as with most drivers, so its plan can be reused."""
        if not statement.values:
            return self.connection.exec_(statement.sql.encode())
        key = statement.sql, statement.types
        if key not in self.prepared:
            name = b"s%d" % len(self.prepared)
            result = self.connection.prepare(name, statement.sql.encode(), statement.types or None)
            if result.status == pq.ExecStatus.FATAL_ERROR:
                return result
            self.prepared[key] = name
        return self.connection.exec_prepared(self.prepared[key], statement.values, statement.formats or None)

    def explain(self, options: str, statement: Statement) -> list[str]:
        answer = self.run(dataclasses.replace(statement, sql=f"EXPLAIN ({options}) {statement.sql}"))
        if answer.state:
            raise ExplainError(answer)
        return [line.decode() for (line,) in answer.rows]

    def plan(self, statement: Statement, analyze: bool = True) -> str:
        """The plan as indented text, with long lines cut."""
        options = "ANALYZE, TIMING OFF, SUMMARY OFF" if analyze else "COSTS"
        try:
            lines = self.explain(options, statement)
        except ExplainError as error:
            if analyze:
                return self.plan(statement, analyze=False)
            lines = [str(error)]
        return "\n".join([f"  {self.name}:", *(f"    {line:.200}" for line in lines)])

    def rows_read(self, statement: Statement) -> int:
        text = "\n".join(self.explain("ANALYZE, TIMING OFF, FORMAT JSON", statement))
        return round(sum(map(self.rows_read_by, plan_nodes(json.loads(text)[0]["Plan"]))))

    def rows_read_by(self, node: dict[str, Any]) -> float:
        if scans_table(node) and "Rows Read" not in node:
            raise ExplainError(Answer("XX000", f'{node["Node Type"]} has no "Rows Read"'))
        return node.get("Rows Read", 0)

    def counts_rows(self, table: str) -> bool:
        """Whether a scan of this table, which must have rows, reports them. In older versions it does not."""
        try:
            return self.rows_read(Statement(f"SELECT * FROM {table} LIMIT 1")) > 0
        except (ExplainError, KeyError, ValueError):
            return False


class PostgresSession(Session):
    name = "PostgreSQL"

    def rows_read_by(self, node: dict[str, Any]) -> float:
        if not scans_table(node):
            return 0
        removed = node.get("Rows Removed by Filter", 0) + node.get("Rows Removed by Index Recheck", 0)
        return (node["Actual Rows"] + removed) * node["Actual Loops"]


@contextlib.contextmanager
def control() -> Iterator[PostgresSession]:
    """Starts PostgreSQL. Only in the collation C does it use a plain index for LIKE."""
    with postgres() as port:
        PostgresSession(port).require("CREATE DATABASE control TEMPLATE template0 LC_COLLATE 'C'")
        session = PostgresSession(port, "control")
        session.set("max_parallel_workers_per_gather", "0")
        yield session


@contextlib.contextmanager
def both(nodes: int) -> Iterator[tuple[Session, PostgresSession]]:
    with cluster(nodes) as ports, control() as theirs:
        yield Session(ports[0]), theirs
