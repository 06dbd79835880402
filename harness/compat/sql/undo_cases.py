"""What undo.py draws: tables, mistakes in them, and what happens before the cure."""

import dataclasses
import random

ROWS = 6
# The type of a key, its value for the row number k, and an equal value that is spelled otherwise.
KEYS = [
    ("int", "k", "id"),
    ("numeric", "k", "id * 1.0"),
    ("citext", "'key' || k", "upper(id::text)"),
    ("text COLLATE caseless", "'key' || k", 'upper(id COLLATE "C")'),
]
VALUES = {
    "date": ["'2020-03-04'", "'2021-12-01'"],
    "timestamptz": ["'2020-03-04 05:06:07.000008+02'", "'infinity'"],
    "interval": ["'-1 day +2 hours'", "'1 mon'", "'30 days'"],
    "float8": ["'0.30000000000000004'", "'-0'", "'0'", "'NaN'"],
    "numeric": ["'1.0'", "'1.00'"],
    "text": [r"E'it''s\n\\ */ --'", "''", "repeat('é', 3000)"],
    "bytea": [r"'\x005c27'", "''"],
    "jsonb": ["'[1.0]'", "'[1]'", "'null'"],
    "int[]": ["'[0:1]={1,NULL}'", "'{1,NULL}'"],
}
SETTINGS = [
    "DateStyle = 'SQL, DMY'",
    "IntervalStyle = sql_standard",
    "extra_float_digits = -5",
    "TimeZone = 'Asia/Kolkata'",
    "bytea_output = escape",
    "search_path = pg_catalog",
    "session_replication_role = replica",
    "default_transaction_isolation = serializable",
]
DATABASE = """CREATE EXTENSION citext;
    CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    CREATE FUNCTION add_up() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
        EXECUTE format('UPDATE %I.total SET n = n + 1', tg_table_schema); RETURN NULL; END$$;
    CREATE TABLE heartbeat (n int PRIMARY KEY)"""
UNDO, RESTORE = "undo", "restore"


@dataclasses.dataclass(frozen=True)
class Action:
    """One transaction."""

    sql: str
    excuses: tuple[str, ...] = ()  # The cures that may be refused after it.
    constrains: bool = False  # The rows between two mistakes may violate it.
    is_modelled: bool = True


class Schema:
    """The table t with random features, and the tables beside it."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.key_type, self.key, self.respelled = rng.choice(KEYS)
        self.value_type = rng.choice(list(VALUES))
        self.has_key, self.is_partitioned = rng.random() < 0.7, rng.random() < 0.25
        self.has_child = self.has_key and not self.is_partitioned and rng.random() < 0.5
        self.has_trigger, self.has_types = rng.random() < 0.25, rng.random() < 0.3
        self.tables = ["t"] + ["child"] * self.has_child + ["total"] * self.has_trigger

    def definitions(self) -> list[str]:
        rng = self.rng
        parts = [f"id {self.key_type}, k int, part int, n int, place int, hours int4range, note varchar(9)"]
        parts += [f"v {self.value_type}"]
        parts += ["mood mood DEFAULT 'sad', size size DEFAULT 1"] * self.has_types
        if self.has_key:
            parts += ["PRIMARY KEY (id, part)" if self.is_partitioned else "PRIMARY KEY (id)"]
            parts += ["twice int GENERATED ALWAYS AS (2 * k) STORED"] * (rng.random() < 0.3)
        if not self.is_partitioned:
            parts += rng.choice([[], ["UNIQUE (place)"], ["UNIQUE (place) DEFERRABLE"]])
            parts += rng.choice([[], ["EXCLUDE USING gist (hours WITH &&)"]])
        sql = ["CREATE TYPE mood AS ENUM ('sad', 'glad')", "CREATE DOMAIN size AS int"] * self.has_types
        sql += [f"CREATE TABLE t ({', '.join(parts)})" + " PARTITION BY LIST (part)" * self.is_partitioned]
        if self.is_partitioned:
            sql += [self.partition("t0", "FOR VALUES IN (0)"), self.partition("rest", "DEFAULT")]
        elif not self.has_key:
            sql += ["ALTER TABLE t REPLICA IDENTITY FULL"]
        if self.has_child:
            actions = f"ON UPDATE CASCADE ON DELETE {rng.choice(['CASCADE', 'SET NULL'])}"
            sql += [f"CREATE TABLE child (k int PRIMARY KEY, id {self.key_type} REFERENCES t {actions})"]
        return sql + ["CREATE TABLE total (k int PRIMARY KEY, n int)"] * self.has_trigger

    def partition(self, name: str, bound: str) -> str:
        identity = "" if self.has_key else f"; ALTER TABLE {name} REPLICA IDENTITY FULL"
        return f"CREATE TABLE {name} PARTITION OF t {bound}{identity}"

    def value(self) -> str:
        return f"{self.rng.choice([*VALUES[self.value_type], 'NULL'])}::{self.value_type}"

    def insert(self, first: int, last: int) -> str:
        return (
            f"INSERT INTO t (id, k, part, n, place, hours, note, v) SELECT {self.key}, k, k % 3, k % 4, k, "
            f"int4range(10 * k, 10 * k + 10), 'note', {self.value()} FROM generate_series({first}, {last}) k"
        )

    def contents(self) -> list[str]:
        """The first rows, and the trigger, which the subscriber lacks."""
        sql = [self.insert(1, 3), self.insert(4, ROWS)]
        sql += ["INSERT INTO t (k, part) VALUES (2, 2), (2, 2)"] * (not self.has_key)
        sql += ["INSERT INTO child SELECT k, id FROM t WHERE k < 5"] * self.has_child
        if self.has_trigger:
            mode = "" if self.is_partitioned else self.rng.choice(["", "ALWAYS", "REPLICA"])
            sql += [
                "INSERT INTO total VALUES (1, 0)",
                "CREATE TRIGGER up AFTER INSERT OR UPDATE OR DELETE ON t "
                + "FOR EACH ROW EXECUTE FUNCTION add_up()",
                f"ALTER TABLE t ENABLE {mode} TRIGGER up",
            ]
        return sql

    def statement(self) -> str:
        rng = self.rng
        where = "WHERE " + rng.choice(["true", "part = 2", "k % 2 = 1", f"k = {rng.randint(1, ROWS)}"])
        choices = [f"DELETE FROM t {where}"] * 4 + [
            self.insert(21, rng.choice([22, 45])),
            f"DELETE FROM t WHERE k = 1; {self.insert(1, 1)}",
            f"UPDATE t SET n = k + {rng.randint(10, 11)}, note = NULL {where}",
            f"UPDATE t SET v = {self.value()} {where}",
            f"UPDATE t SET id = {self.respelled} {where}",
            f"UPDATE t SET k = k + 20 {where}; UPDATE t SET id = {self.key} WHERE k > 20",
            f"UPDATE t SET part = {rng.randint(0, 1)} {where}",
            f"UPDATE t SET place = -place; UPDATE t SET place = -place % {ROWS} + 1",
            "UPDATE t SET hours = NULL; UPDATE t SET hours = int4range(10 * k - 3, 10 * k + 7)",
        ]
        choices += [f"UPDATE t SET mood = 'glad', size = 2 {where}"] * 2 * self.has_types
        return rng.choice(choices + ["DELETE FROM child"] * self.has_child)

    def mistake(self) -> Action:
        sql = "; ".join(self.statement() for _ in range(self.rng.choice([1, 1, 2, 3])))
        if self.rng.random() < 0.1:
            verb = self.rng.choice(["TRUNCATE", "DROP TABLE"])
            return Action(f"{sql}; {verb} t" + ", child" * self.has_child, (UNDO,))
        return Action(sql)

    def later_write(self) -> Action:
        rng = self.rng
        # The trigger writes the row of `total` that the mistake has written.
        choices = [Action(self.insert(99, 99), (UNDO,) * self.has_trigger)]
        choices += [Action(f"UPDATE t SET n = 999 WHERE place = {rng.randint(1, ROWS)}", (UNDO,))]
        child = f"INSERT INTO child SELECT 99, {self.key} FROM (SELECT {rng.choice([5, 21])} k) one"
        return rng.choice(choices + [Action(child, constrains=True)] * 3 * self.has_child)

    def schema_change(self) -> Action:
        alter = "ALTER TABLE t"
        choices = [
            Action(f"{alter} ADD a bool NOT NULL DEFAULT true; {alter} ALTER a DROP DEFAULT", (RESTORE,)),
            Action(f"{alter} ADD b text DEFAULT 'old'; {alter} ALTER b SET DEFAULT 'new'", (RESTORE,)),
            Action(f"{alter} ADD c int; {alter} ALTER c SET DEFAULT 1", (RESTORE,)),
            Action(f"{alter} DROP note", (RESTORE,)),
            Action(f"{alter} DROP note; {alter} ADD note text", (UNDO, RESTORE)),
            Action(f"{alter} ALTER note TYPE text", (RESTORE,)),
            Action(f"{alter} ALTER n TYPE bigint", (UNDO, RESTORE)),
            Action(f"{alter} RENAME n TO x; {alter} RENAME place TO n; {alter} RENAME x TO place"),
            Action(f"{alter} ALTER v SET NOT NULL", (RESTORE,), constrains=True),
            Action(f"{alter} ADD CHECK (n <> 1)", (RESTORE,), constrains=True),
            Action("CREATE UNIQUE INDEX ON t (n)", constrains=True),
            Action("CREATE INDEX ON t (k, n)"),
        ]
        if self.has_types:
            labels = "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'; ALTER TYPE mood ADD VALUE 'sad'"
            domain = Action("ALTER DOMAIN size ADD CHECK (value > 1)", (RESTORE,), constrains=True)
            choices += [Action(labels, (RESTORE,)), domain] * 3
        if self.is_partitioned:
            choices += [Action(self.partition("t2", "FOR VALUES IN (2)"), (RESTORE,), is_modelled=False)] * 8
        return self.rng.choice(choices)
