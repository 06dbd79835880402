"""Runs an application against PostgreSQL, and saves its distinct statements and a dump of its database."""

import contextlib
import io
import json
import pathlib
import re
import shutil
import subprocess
import sys

from psycopg.conninfo import conninfo_to_dict

from compat.sql import servers
from harness.checks import require
from harness.compat.apps.proxy import Error, Proxy, Session
from harness.compat.apps.run import application, install
from harness.compat.apps.scenario import Scenario
from harness.compat.sql.measure import Statement
from harness.namespaces import isolated

# Strings, quoted names and comments, in which a semicolon does not end a statement.
QUOTED = r"""'[^']*'|"[^"]*"|(\$[a-zA-Z_]*\$).*?\1|--[^\n]*|/\*.*?\*/"""
STATEMENT = re.compile(f"(?:{QUOTED}|[^;])+", re.DOTALL)
PLANNED = re.compile(
    r"(?:[\s(]|--[^\n]*\n|/\*.*?\*/)*(?:SELECT|WITH|UPDATE|DELETE)\b", re.DOTALL | re.IGNORECASE
)


def fingerprint(sql: str) -> str:
    """Statements that differ only in their constants, or in the length of a list, count as one."""
    sql = re.sub(r"(?:(?:'[^']*')+|\$?\b\d+)(?:::\w+)?", "?", " ".join(sql.split()))
    return re.sub(r"\?(?:, ?\?)+", "?", sql)


class Fields(io.BytesIO):
    """Reads the fields of a protocol message."""

    def integer(self, size: int) -> int:
        return int.from_bytes(self.read(size), "big", signed=True)

    def integers(self, size: int) -> tuple[int, ...]:
        return tuple(self.integer(size) for _ in range(self.integer(2)))

    def value(self) -> bytes | None:
        return None if (length := self.integer(4)) < 0 else self.read(length)


class RecordingSession(Session):
    """Keeps the last statement of each fingerprint, whose constants best fit the final database."""

    def __init__(self, errors: list[Error], statements: dict[str, Statement]) -> None:
        super().__init__(errors)
        self.statements = statements
        self.types: dict[bytes, tuple[int, ...]] = {}

    def from_client(self, kind: bytes, body: bytes) -> None:
        super().from_client(kind, body)
        if kind == b"Q":
            for match in STATEMENT.finditer(body[:-1].decode(errors="replace")):
                self.record(Statement(match[0]))
        elif kind == b"P":
            name, _, rest = body.split(b"\0", 2)
            # The application's own types get other oids when the dump is restored.
            self.types[name] = tuple(oid * (oid < servers.FIRST_USER_OID) for oid in Fields(rest).integers(4))
        elif kind == b"B":
            _, name, rest = body.split(b"\0", 2)
            fields = Fields(rest)
            formats = fields.integers(2)
            values = tuple(fields.value() for _ in range(fields.integer(2)))
            formats = formats * len(values) if len(formats) == 1 else formats
            self.record(Statement(self.prepared.get(name, ""), values, self.types.get(name, ()), formats))

    def record(self, statement: Statement) -> None:
        if PLANNED.match(statement.sql):
            self.statements[fingerprint(statement.sql)] = statement


class RecordingProxy(Proxy):
    def __init__(self, port: int) -> None:
        super().__init__([port])
        self.statements: dict[str, Statement] = {}

    def session(self) -> Session:
        return RecordingSession(self.errors, self.statements)


def dump(port: int, database: str, *options: str) -> bytes:
    address = f"postgresql://root@127.0.0.1:{port}/{database}"
    return subprocess.check_output([f"{servers.POSTGRES}/pg_dump", "--no-owner", *options, address])


def directory(name: str, cache: pathlib.Path) -> pathlib.Path:
    """A new version of the application gets a new capture."""
    return cache / "captures" / f"{name}-{install(application(name).INSTALL, cache).name}"


def record(name: str, cache: pathlib.Path) -> None:
    """Runs inside the namespaces that captured() makes."""
    app, saved = application(name), directory(name, cache)
    shutil.rmtree(saved, ignore_errors=True)
    (saved / "logs").mkdir(parents=True)
    with servers.postgres() as port, (proxy := RecordingProxy(port)).listening() as proxy_port:
        with contextlib.closing(Scenario(install(app.INSTALL, cache), saved / "logs", proxy_port, None)) as s:
            print(f"{name}: captured a run: {app.run(s)}")
        # An application may have made a database of its own.
        database = str(conninfo_to_dict(s.url)["dbname"])
        (saved / "dump.sql").write_bytes(dump(port, database))
    statements = [vars(statement) for _, statement in sorted(proxy.statements.items())]
    (saved / "statements.json").write_text(json.dumps(statements, default=bytes.hex, indent=1))


def captured(name: str, cache: pathlib.Path) -> tuple[bytes, list[Statement]]:
    """Returns the dump and the statements. The application runs only if they are not in the cache."""
    saved = directory(name, cache)
    if not (saved / "statements.json").exists():
        require(f"{name} could not be captured", isolated("-m", __spec__.name, name, cache) == 0)
    statements = []
    for entry in json.loads((saved / "statements.json").read_text()):
        values = tuple(None if value is None else bytes.fromhex(value) for value in entry["values"])
        # Even a SELECT may write, through a function.
        statements.append(
            Statement(entry["sql"], values, (*entry["types"],), (*entry["formats"],), writes=True)
        )
    return (saved / "dump.sql").read_bytes(), statements


if __name__ == "__main__":
    record(sys.argv[1], pathlib.Path(sys.argv[2]))
