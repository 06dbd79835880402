"""Random transactions for decoding.py, whose changes do not depend on the order in which rows are visited.

So a statement that changes several unique values negates those of one sign, and triggers draw no numbers.
Statements are drawn without knowing the tables' state, so some fail. No value is large enough for TOAST.
"""

import random
from typing import NamedTuple

# PostgreSQL refuses to update a table without a replica identity if its updates are published. Such tables
# are in the schema `bare`.
PREAMBLE = [
    "CREATE SCHEMA keyed",
    "CREATE SCHEMA bare",
    "SET search_path = keyed, bare",
    "CREATE PUBLICATION keyed FOR TABLES IN SCHEMA keyed",
    "CREATE PUBLICATION bare FOR TABLES IN SCHEMA bare WITH (publish = 'insert, truncate')",
]
COLUMNS = "id int PRIMARY KEY, u int NOT NULL UNIQUE, v int CHECK (v < 1000), t text"
TABLES = "plain", "parent", "child", "audited", "swapped", "cache", "scratch", "nameless", "heap"
TEXTS = "NULL", "''", "'a'", "'it''s'", "'日本'", r"E'two\nlines'", "repeat('x', 200)"
ADDED_COLUMNS = (
    "int",
    "int DEFAULT 7",
    "varchar(9) NOT NULL DEFAULT 'new'",
    "numeric(6,2) DEFAULT 1.5",
    "bool DEFAULT random() < 2",  # Volatile, so the table is rewritten.
    """jsonb DEFAULT '{"a": [1]}'""",
    "int[] DEFAULT '{1,NULL}'",
    "timestamptz DEFAULT '2024-02-29 12:00Z'",
    "int GENERATED ALWAYS AS (id * 2) STORED",
)
WEIGHTS = {
    "insert": 12,
    "upsert": 8,
    "merge": 6,
    "update": 10,
    "rekey": 10,
    "delete": 6,
    "copy": 4,
    "outbox": 3,
    "block": 4,
    "message": 4,
    "truncate": 2,
    "alter": 7,
    "identity": 3,
    "reindex": 1,
    "create": 3,
    "persistence": 2,
}
LARGE_ROWS, LARGE_SHARE = 20_000, 0.003


class Step(NamedTuple):
    kind: str
    sql: str
    copy: str = ""  # The input of COPY.
    guarded: bool = False  # It runs in a savepoint, so that the transaction survives its failure.


class Transaction(NamedTuple):
    steps: list[Step]
    end: str = ""  # COMMIT or ROLLBACK. Without one, there is no BEGIN either.


class Generator:
    """Each kind in WEIGHTS is a method that takes a table, and returns a statement."""

    def __init__(self, seed: int, without: list[str]) -> None:
        self.random, self.without = random.Random(seed), without
        self.weights = {kind: weight for kind, weight in WEIGHTS.items() if kind not in without}

    def script(self, transactions: int) -> list[Transaction]:
        setup = [Transaction([Step("setup", sql)]) for sql in self.schema()]
        return setup + [self.transaction() for _ in range(transactions)]

    def pick(self, *choices: str) -> str:
        return self.random.choice(choices)

    def schema(self) -> list[str]:
        actions = " ".join(f"ON {e} {self.pick('CASCADE', 'SET NULL')}" for e in ("UPDATE", "DELETE"))
        rows = "SELECT g, g, g FROM generate_series(1, 12) g"
        return [
            *(f"CREATE TABLE {t} ({COLUMNS})" for t in ("plain", "parent", "audited", "bare.nameless")),
            f"CREATE TABLE child ({COLUMNS}, p int REFERENCES parent {actions})",
            f"CREATE TABLE swapped ({COLUMNS.replace('UNIQUE', 'UNIQUE DEFERRABLE')})",
            f"CREATE UNLOGGED TABLE cache ({COLUMNS})",
            f"CREATE TEMPORARY TABLE scratch ({COLUMNS})",
            "CREATE TABLE heap (id int, u int, v int, t text); ALTER TABLE heap REPLICA IDENTITY FULL",
            "ALTER TABLE nameless REPLICA IDENTITY NOTHING",
            "CREATE TABLE outbox (id int PRIMARY KEY, t text)",
            "CREATE TABLE bare.audit (op text, old_id int, new_id int)",
            (
                "CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN"
                " INSERT INTO audit VALUES (TG_OP, OLD.id, NEW.id);"
                " IF TG_OP = 'DELETE' THEN RETURN OLD; END IF;"
                " IF NEW.id = 5 THEN RETURN NULL; END IF; RETURN NEW; END$$"
            ),
            (
                f"CREATE TRIGGER audit {self.pick('BEFORE', 'AFTER')} INSERT OR UPDATE OR DELETE ON audited"
                " FOR EACH ROW EXECUTE FUNCTION audit()"
            ),
            *(f"INSERT INTO {table} {rows}" for table in TABLES),
            "UPDATE child SET p = id / 2 + 1",
            *(self.split() for _ in range(2)),
        ]

    def split(self) -> str:
        return f"ALTER TABLE {self.pick(*TABLES[:5])} SPLIT AT VALUES ({self.random.randint(1, 15)})"

    def transaction(self) -> Transaction:
        draw = self.random.random
        if draw() < 0.2:
            return Transaction(
                [Step("split", self.split()) if draw() < 0.1 else self.step(self.pick(*TABLES))]
            )
        tables = self.random.sample(TABLES, 2) if draw() < 0.8 else ["parent", "child"]
        steps = [self.step(self.pick(*tables)) for _ in range(self.random.randint(1, 9))]
        steps = [step._replace(guarded=draw() < 0.7) for step in steps]
        if draw() < LARGE_SHARE and "large" not in self.without:
            rows = f"SELECT g, g, 0, md5(g::text) FROM generate_series(1001, {1000 + LARGE_ROWS}) g"
            steps.insert(0, Step("large", f"INSERT INTO plain (id, u, v, t) {rows}"))
            steps.append(Step("large", "UPDATE plain SET v = 1 WHERE id > 1000 AND id % 10 = 0"))
            steps.append(Step("large", "DELETE FROM plain WHERE id > 1000"))
            return Transaction(steps, "COMMIT")
        while draw() < 0.3:
            first, last = sorted(self.random.sample(range(len(steps) + 1), 2))
            steps.insert(last, Step("savepoint", self.pick("ROLLBACK TO s", "ROLLBACK TO s", "RELEASE s")))
            steps.insert(first, Step("savepoint", "SAVEPOINT s"))
        return Transaction(steps, "COMMIT" if draw() < 0.93 else "ROLLBACK")

    def step(self, table: str) -> Step:
        (kind,) = self.random.choices(list(self.weights), list(self.weights.values()))
        copy = "".join(f"{n}\t{n}\t\\N\tcopied\n" for n in self.keys(90)) if kind == "copy" else ""
        return Step(kind, getattr(self, kind)(table), copy)

    def keys(self, limit: int) -> list[int]:
        return self.random.sample(range(1, limit), self.random.randint(1, 4))

    def values(self, limit: int) -> str:
        rows = (f"({n}, {n}, {self.random.randrange(9)}, {self.pick(*TEXTS)})" for n in self.keys(limit))
        return "VALUES " + ", ".join(rows)

    def some(self, column: str = "id") -> str:
        """A condition that holds only for values of one sign."""
        low, sign = self.random.randint(1, 12), self.pick("", "", "", "", "-")
        return f"{sign}{column} BETWEEN {low} AND {low + self.random.choice([0, 2, 5, 40])}"

    def insert(self, table: str) -> str:
        tolerant = table != "swapped" and self.random.random() < 0.5
        rows = f"{self.values(20)} ON CONFLICT DO NOTHING" if tolerant else self.values(90)
        return f"INSERT INTO {table} (id, u, v, t) {rows}"

    def upsert(self, table: str) -> str:
        action = f"UPDATE SET v = r.v + 1, t = excluded.t{self.pick('', ' WHERE r.v < 6')}"
        return f"INSERT INTO {table} AS r (id, u, v, t) {self.values(20)} ON CONFLICT (id) DO {action}"

    def merge(self, table: str) -> str:
        fresh = self.random.randrange(10**5, 10**9)
        return (
            f"MERGE INTO {table} r USING ({self.values(20)}) s (id, u, v, t) ON r.id = s.id"
            " WHEN MATCHED AND s.v < 3 THEN DELETE WHEN MATCHED THEN UPDATE SET v = s.v"
            f" WHEN NOT MATCHED THEN INSERT (id, u, t) VALUES (s.id, s.u + {fresh}, s.t)"
        )

    def update(self, table: str) -> str:
        change = self.pick("v = v + 1", "v = v", "id = id", "v = v + 990", f"t = {self.pick(*TEXTS)}")
        if table == "child":
            change = self.pick(change, "p = (SELECT max(id) FROM parent WHERE id < child.id)")
        return f"UPDATE {table} SET {change} WHERE {self.some()}"

    def rekey(self, table: str) -> str:
        column, (old, new) = self.pick("id", "u"), self.random.sample(range(1, 20), 2)
        if (table, column) == ("swapped", "u"):
            return "UPDATE swapped SET u = 13 - u WHERE u BETWEEN 1 AND 12"
        change = self.pick(f"-{column} WHERE {self.some(column)}", f"{new} WHERE {column} = {old}")
        return f"UPDATE {table} SET {column} = {change}"

    def delete(self, table: str) -> str:
        sql = f"DELETE FROM {table} WHERE {self.some()}"
        return self.pick(
            sql, sql, f"WITH d AS ({sql} RETURNING id) INSERT INTO audit SELECT 'moved', id FROM d"
        )

    def copy(self, table: str) -> str:
        return f"COPY {table} (id, u, v, t) FROM STDIN"

    def outbox(self, _: str) -> str:
        """Each inner statement changes one row, so the order of all changes is determined."""
        a, b = self.random.sample(range(9), 2)
        return (
            f"DO $$BEGIN INSERT INTO outbox VALUES ({a}); UPDATE outbox SET id = {b};"
            f" INSERT INTO outbox VALUES ({a}, 'again'); DELETE FROM outbox WHERE id = {b};"
            " UPDATE outbox SET t = 'sent'; DELETE FROM outbox; END$$"
        )

    def block(self, table: str) -> str:
        kinds = [kind for kind in ("insert", "update", "rekey", "delete", "message") if kind in self.weights]
        tried = "; ".join(getattr(self, self.pick(*kinds))(table) for _ in range(2))
        return (
            f"DO $$BEGIN {self.update(table)}; BEGIN {tried.replace('SELECT pg_', 'PERFORM pg_')};"
            f" {self.pick('NULL', 'RAISE division_by_zero')};"
            f" EXCEPTION WHEN OTHERS THEN {self.insert(table)}; END; END$$"
        )

    def message(self, table: str) -> str:
        content = self.pick(*TEXTS[1:]) + self.pick("::text", "::bytea")
        return f"SELECT pg_logical_emit_message({self.pick('true', 'false')}, '{table}', {content})"

    def truncate(self, table: str) -> str:
        tables = self.pick(table, f"{table}, {self.pick(*TABLES)}")
        return f"TRUNCATE {tables}{self.pick('', ' RESTART IDENTITY')}{self.pick('', ' CASCADE')}"

    def alter(self, table: str) -> str:
        a, b = self.random.sample("xy", 2)
        alter = f"ALTER TABLE {table}"
        add = f"{alter} ADD IF NOT EXISTS {a} {self.pick(*ADDED_COLUMNS)}"
        return self.pick(
            add,
            add,
            f"{alter} DROP IF EXISTS {a}",
            f"{alter} DROP t, ADD t text",
            f"{alter} RENAME {a} TO {b}",
            f"{alter} RENAME t TO z; UPDATE {table} SET v = 0 WHERE {self.some()}; {alter} RENAME z TO t",
            f"{alter} ALTER v TYPE {self.pick('int', 'int USING v - 1', 'bigint', 'numeric(9,1)')}",
            f"{alter} ALTER u TYPE {self.pick('int', 'bigint')}",
            f"{alter} ALTER t TYPE {self.pick('text', 'varchar(300)')}",
        )

    def identity(self, table: str) -> str:
        keyed = ["DEFAULT", f"USING INDEX {table}_u_key"]
        others = {"heap": [], "swapped": ["DEFAULT"], "nameless": [*keyed, "NOTHING"]}.get(table, keyed)
        return f"ALTER TABLE {table} REPLICA IDENTITY {self.pick('FULL', *others)}"

    def reindex(self, table: str) -> str:
        return self.pick(
            f"REINDEX TABLE {table}", f"REINDEX INDEX {table}_pkey", f"CREATE INDEX ON {table} (v)"
        )

    def create(self, table: str) -> str:
        create = f"CREATE {self.pick('', '', '', 'UNLOGGED ', 'TEMPORARY ')}TABLE made"
        rows = f"SELECT id, u, v, t FROM {table} WHERE {self.some()}"
        made = self.pick(f"{create} AS {rows}", f"{create} ({COLUMNS}); INSERT INTO made {rows}")
        return f"DROP TABLE IF EXISTS made; {made}{self.pick('', '', '; DROP TABLE made')}"

    def persistence(self, table: str) -> str:
        table = "cache" if table in ("parent", "child", "scratch") else table
        return f"ALTER TABLE {table} SET {self.pick('LOGGED', 'LOGGED', 'UNLOGGED')}"
