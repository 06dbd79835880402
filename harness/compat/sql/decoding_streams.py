"""Reads slots as lines of text without positions, ids and times, and checks the positions apart."""

import io
import itertools
from collections.abc import Iterator
from typing import NamedTuple

from compat.sql.servers import Client

# Each plugin has a slot of its name.
PLUGINS = {
    "test_decoding": "'skip-empty-xacts', 'on', 'include-xids', 'off'",
    "pgoutput": "'proto_version', '1', 'publication_names', 'keyed,bare', 'messages', 'true'",
}


class Line(NamedTuple):
    lsn: int
    text: str


def must(client: Client, sql: str) -> list[tuple[bytes, ...]]:
    answer = client.ask(sql)
    assert answer.state is None, f"{sql}: {answer.state} {answer.message}"
    return answer.rows


def position(lsn: bytes) -> int:
    high, low = lsn.split(b"/")
    return int(high, 16) << 32 | int(low, 16)


class Message(io.BytesIO):
    def number(self, size: int) -> int:
        return int.from_bytes(self.read(size), "big", signed=True)

    def string(self) -> str:
        return self.read(self.getvalue().index(0, self.tell()) + 1 - self.tell())[:-1].decode()

    def value(self) -> str:
        kind = self.read(1)
        return (
            repr(self.read(self.number(4)).decode()) if kind == b"t" else {b"n": "null", b"u": "toast"}[kind]
        )

    def column(self) -> str:
        """A star marks the replica identity. The type's oid and its modifier follow the name."""
        return f"{'*' * self.number(1)}{self.string()}:{self.number(4)}:{self.number(4)}".removesuffix(":-1")


def pgoutput(messages: list[tuple[int, bytes]]) -> Iterator[Line]:
    """A change shows its table's latest Relation message, so it does not matter how often that is sent."""
    relations: dict[int, str] = {}
    for lsn, data in messages:
        kind, m = chr(data[0]), Message(data[1:])
        if kind == "R":
            oid, name, identity = m.number(4), f"{m.string()}.{m.string()}", m.read(1).decode()
            columns = " ".join(m.column() for _ in range(m.number(2)))
            relations[oid] = f"{name} identity {identity} ({columns})"
        elif kind in "IUD":
            text = f"{kind} {relations.get(m.number(4), 'undescribed')}"
            while part := m.read(1).decode():
                text += f" {part}({', '.join(m.value() for _ in range(m.number(2)))})"
            yield Line(lsn, text)
        elif kind == "T":
            count, options = m.number(4), m.number(1)
            tables = ", ".join(relations.get(m.number(4), "undescribed") for _ in range(count))
            yield Line(lsn, f"T options {options} {tables}")
        elif kind == "M":
            flags, _, prefix = m.number(1), m.number(8), m.string()
            yield Line(lsn, f"message: transactional: {flags} {prefix} {m.read(m.number(4))!r}")
        else:
            yield Line(lsn, {"B": "BEGIN", "C": "COMMIT"}.get(kind, repr(data)))


def peek(client: Client, plugin: str) -> list[Line]:
    call = f"pg_logical_slot_peek_binary_changes('{plugin}', NULL, NULL, {PLUGINS[plugin]})"
    rows = must(client, f"SELECT lsn, encode(data, 'hex') FROM {call}")
    messages = [(position(lsn), bytes.fromhex(data.decode())) for lsn, data in rows]
    return list(pgoutput(messages)) if plugin == "pgoutput" else [Line(n, m.decode()) for n, m in messages]


def normalize(lines: list[Line], plugin: str) -> list[Line]:
    """Evens out two accidents in where PostgreSQL 15 puts a transactional message.

    It can follow the next row of another subtransaction, which has the same position. And test_decoding holds
    BEGIN back until the first row, so that a transaction of only messages has neither BEGIN nor COMMIT.
    """
    result: list[Line] = []
    overtaken = False
    for line in lines:
        at = len(result)
        if line.text.startswith("message: transactional: 1"):
            while at and result[at - 1].lsn == line.lsn and result[at - 1].text not in ("BEGIN", "COMMIT"):
                at -= 1
            overtaken = plugin == "test_decoding" and at > 0 and result[at - 1].text == "BEGIN"
            result.insert(at - overtaken, line)
            continue
        if overtaken and (result[-1].text, line.text) == ("BEGIN", "COMMIT"):
            result.pop()
        else:
            result.append(line)
        overtaken = False
    return result


def misplaced(lines: list[Line], strict: bool) -> str | None:
    """The first position that does not rise. PostgreSQL is not `strict`: the rows of a COPY share one."""
    commits = [line for line in lines if line.text == "COMMIT"]
    pairs, inside = [(a, b, True) for a, b in itertools.pairwise(commits)], False
    for a, b in itertools.pairwise(lines):
        inside = a.text == "BEGIN" or inside and a.text != "COMMIT"
        if inside:
            pairs.append((a, b, strict and a.text != "BEGIN"))
    return next((f"{a}\n{b}" for a, b, rises in pairs if b.lsn < a.lsn + rises), None)
