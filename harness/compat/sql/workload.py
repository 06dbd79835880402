"""The tables and random statements of schedules.py.

A schedule uses one family of two tables, and only five keys, so that its sessions meet. Every table has the
integer columns `id`, which is unique, `u`, which may be unique or a foreign key, and `v`.
"""

import random
import re
from typing import NamedTuple

KEYS = range(1, 6)
ROW_LOCKS = ["UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE"]
TABLE_LOCKS = [
    "ACCESS SHARE",
    "ROW SHARE",
    "ROW EXCLUSIVE",
    "SHARE UPDATE EXCLUSIVE",
    "SHARE",
    "SHARE ROW EXCLUSIVE",
    "EXCLUSIVE",
    "ACCESS EXCLUSIVE",
]


class Family(NamedTuple):
    tables: tuple[str, str]
    create: str
    references: str = ""  # The column of the first table to which `u` of the second refers.
    unique: tuple[str, ...] = ()  # The tables in which ON CONFLICT can name `u`.
    reset: str = ""  # Makes a third table anew, for a family whose sessions keep cursors or temporary tables.


def foreign_key(name: str, clause: str, column: str = "id", indexed: bool = True) -> Family:
    parent, child = f"{name}_parent", f"{name}_child"
    create = f"""
        CREATE TABLE {parent} (id int PRIMARY KEY, u int{" UNIQUE" * (column == "u")}, v int);
        CREATE TABLE {child} (id int PRIMARY KEY, u int REFERENCES {parent} ({column}) {clause}, v int);"""
    return Family((parent, child), create + f"CREATE INDEX ON {child} (u)" * indexed, column)


def two_tables(first: str, second: str) -> str:
    return "".join(f"CREATE TABLE {name} (id int PRIMARY KEY, u int, v int);" for name in (first, second))


def booking(name: str, lock: str) -> str:
    return f"""
        CREATE FUNCTION {name}(r int, b int) RETURNS text LANGUAGE plpgsql AS $$ BEGIN
            PERFORM FROM room WHERE id = r FOR {lock};
            IF EXISTS (SELECT FROM booking WHERE u = r) THEN RETURN 'taken'; END IF;
            INSERT INTO booking VALUES (b, r, 0);
            RETURN 'booked';
        EXCEPTION WHEN unique_violation THEN RETURN 'duplicate';
        END $$;"""


FAMILIES = {
    "plain": Family(
        ("plain", "heap"),
        """
        CREATE TABLE plain (id int PRIMARY KEY, u int, v int);
        CREATE TABLE heap (id int UNIQUE, u int, v int)""",
    ),
    "unique": Family(
        ("item", "tag"),
        """
        CREATE TABLE item (id int PRIMARY KEY, u int UNIQUE, v int);
        CREATE TABLE tag (id int PRIMARY KEY, u int, v int);
        CREATE UNIQUE INDEX ON tag (u) WHERE v % 2 = 0""",
        unique=("item",),
    ),
    "deferrable": Family(
        ("slot", "seat"),
        """
        CREATE TABLE slot (id int PRIMARY KEY, u int UNIQUE DEFERRABLE, v int);
        CREATE TABLE seat (id int PRIMARY KEY, u int UNIQUE DEFERRABLE INITIALLY DEFERRED, v int)""",
    ),
    "noaction": foreign_key("noaction", "", indexed=False),
    "restrict": foreign_key("restrict", "ON DELETE RESTRICT ON UPDATE RESTRICT"),
    "cascade": foreign_key("cascade", "ON DELETE CASCADE ON UPDATE CASCADE"),
    "setnull": foreign_key("setnull", "ON DELETE SET NULL ON UPDATE CASCADE", column="u", indexed=False),
    "deferred": foreign_key("deferred", "DEFERRABLE INITIALLY DEFERRED"),
    "trigger": Family(
        ("account", "total"),
        """
        CREATE TABLE account (id int PRIMARY KEY, u int, v int);
        CREATE TABLE total (id int PRIMARY KEY, u int, v int);
        CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF NEW.v % 7 = 0 THEN RETURN NULL; END IF;
            NEW.u := OLD.v;
            RETURN NEW;
        END $$;
        CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            PERFORM FROM total WHERE id = coalesce(NEW.id, OLD.id) % 2 + 1 FOR NO KEY UPDATE;
            INSERT INTO total VALUES (coalesce(NEW.id, OLD.id) % 2 + 1, 1, (SELECT sum(v) FROM account))
                ON CONFLICT (id) DO UPDATE SET u = total.u + 1, v = excluded.v;
            RETURN NULL;
        END $$;
        CREATE TRIGGER stamp BEFORE UPDATE ON account FOR EACH ROW EXECUTE FUNCTION stamp();
        CREATE TRIGGER tally AFTER INSERT OR UPDATE OR DELETE ON account
            FOR EACH ROW EXECUTE FUNCTION tally()""",
    ),
    "routine": Family(
        ("room", "booking"),
        f"""
        CREATE TABLE room (id int PRIMARY KEY, u int, v int);
        CREATE TABLE booking (id int PRIMARY KEY, u int, v int);
        {booking("book", "UPDATE")}
        {booking("book_weakly", "NO KEY UPDATE")}
        CREATE FUNCTION volatile_sum() RETURNS bigint LANGUAGE sql VOLATILE AS 'SELECT sum(v) FROM room';
        CREATE FUNCTION stable_sum() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT sum(v) FROM room'""",
    ),
    "cursor": Family(
        ("invoice", "receipt"),
        f"""{two_tables("invoice", "receipt")}
        CREATE TABLE progress (id int PRIMARY KEY, v int);
        CREATE FUNCTION advance(c refcursor) RETURNS int LANGUAGE plpgsql AS $$ DECLARE n int; BEGIN
            FETCH c INTO n;
            UPDATE progress SET v = v + 1 WHERE id = 1;
            RETURN n;
        END $$""",
        reset="DELETE FROM progress; INSERT INTO progress VALUES (1, 0)",
    ),
    "layout": Family(
        ("shape", "sketch"),
        two_tables("shape", "sketch"),
        reset="""
        DROP TABLE IF EXISTS wide CASCADE;
        CREATE TABLE wide (id int PRIMARY KEY, a int, b text, c int, d int);
        INSERT INTO wide SELECT g, g * 10, 'b' || g, g * 100, g * 1000 FROM generate_series(1, 5) g""",
    ),
}


def is_read(sql: str) -> bool:
    """Whether the statement reads one table and locks no row."""
    return sql.startswith("SELECT") and not re.search(r" FOR | JOIN |book\w*\(|advisory|advance", sql)


def is_of_cursor(sql: str) -> bool:
    """Whether the statement only opens, moves or closes a cursor."""
    return sql.startswith(("DECLARE", "FETCH", "MOVE", "CLOSE"))


def is_ddl(sql: str) -> bool:
    return sql.startswith(("ALTER", "CREATE", "DROP", "TRUNCATE"))


def visits_several_rows(sql: str) -> bool:
    """Whether the statement may lock or write several rows of a table, itself or through a foreign key."""
    several = r" BETWEEN |\), \(|^(UPDATE|DELETE FROM|MERGE INTO|INSERT INTO) (cascade|setnull)_parent"
    return not is_read(sql) and bool(re.search(several, sql))


def other_orders(sql: str) -> list[str]:
    """Statements that show what `sql` would meet first if it visited its rows in another order."""
    if found := re.search(r"id BETWEEN (\d) AND (\d)(?!.*ORDER BY)", sql):
        return [sql.replace(found[0], f"id = {key}") for key in range(int(found[1]), int(found[2]) + 1)]
    if found := re.search(r"VALUES (\([^)]*\)), (\([^)]*\))", sql):
        return [sql.replace(found[0], f"VALUES {found[2]}, {found[1]}")]
    return []


def weaken(sql: str) -> str:
    """A statement with the same effect, which takes a row's strongest lock only to delete it or change a key."""
    upsert = r"INSERT INTO (\w+) AS t VALUES (.*) ON CONFLICT \((\w+)\) DO UPDATE (SET .*excluded.u)(?: WHERE (.*= 0))?"
    if found := re.match(upsert, sql):
        table, rows, key, assignments, condition = found.groups()
        return (
            f"MERGE INTO {table} t USING (SELECT id, u::int, v FROM (VALUES {rows}) s (id, u, v)) excluded "
            f"ON t.{key} = excluded.{key} WHEN MATCHED AND {condition or 'true'} THEN UPDATE {assignments} "
            "WHEN NOT MATCHED THEN INSERT VALUES (excluded.id, excluded.u, excluded.v)"
        )
    sql = re.sub(r"SET id = (\d)( WHERE id = \1)", r"SET v = v\2", sql).replace("id = id, ", "")
    return sql.replace("FOR UPDATE", "FOR NO KEY UPDATE").replace("book(", "book_weakly(")


def undo_ddl(table: str) -> str:
    """Restores the definition of an empty table."""
    return f"""
        DROP TABLE IF EXISTS extra;
        DROP INDEX IF EXISTS {table}_v;
        ALTER TABLE {table} DROP COLUMN IF EXISTS w, DROP CONSTRAINT IF EXISTS bound, ALTER v DROP DEFAULT"""


class Statements:
    """Draws the statements of one schedule."""

    def __init__(self, rng: random.Random, family: Family) -> None:
        self.rng, self.family = rng, family
        self.hot = rng.sample(KEYS, rng.choice([1, 1, 2, 2, 3]))
        self.first_table_share = rng.choice([0.5] if family.references else [0.05, 0.5, 0.95, 0.95])
        kinds = {
            self.read: 4,
            self.locking_read: 3,
            self.insert: 3,
            self.upsert: 3,
            self.update: 4,
            self.update_key: 2,
            self.delete: 2,
            self.merge: 2,
            self.combined: 1,
            self.by_ctid: 3,
        }
        kinds |= {self.call: 8} if "room" in family.tables else {}
        kinds |= {self.lock: 4} if rng.random() < 0.2 and not family.reset else {}
        kinds |= {self.ddl: 4} if rng.random() < 0.15 and not family.reset else {}
        # Each schedule leaves some kinds out, so that the others meet more often.
        self.kinds = {kind: weight for kind, weight in kinds.items() if rng.random() < 0.75} or kinds
        locks_tables = self.lock in self.kinds or self.ddl in self.kinds
        self.null = str(KEYS[0]) if family.references and locks_tables else "NULL"
        # The sessions that have probably declared their cursor, or made their temporary table.
        self.declared: set[str] = set()
        self.keeping: set[str] = set()

    def rows(self) -> list[str]:
        """The INSERT statements that fill the tables."""
        inserts: list[str] = []
        parents: list[int] = []
        for table in self.family.tables:
            ids = self.rng.sample(KEYS, self.rng.randint(2, 5))
            us = self.rng.sample(KEYS, len(ids))
            if parents:
                us = self.rng.choices(parents, k=len(ids))
            elif self.family.references:
                parents = ids if self.family.references == "id" else us
            inserts += [
                f"INSERT INTO {table} VALUES ({i}, {u}, {self.value()})"
                + " ON CONFLICT DO NOTHING" * (table == "total")
                for i, u in sorted(zip(ids, us, strict=True))
            ]
        return inserts

    def draw(self, session: str) -> str:
        if "invoice" in self.family.tables and self.rng.random() < 0.7:
            return self.pick(*[self.held_cursor(session)] * 2, "UPDATE progress SET v = v + 1 WHERE id = 1")
        if "shape" in self.family.tables and self.rng.random() < 0.9:
            return self.kept_rows(session)
        (kind,) = self.rng.choices(list(self.kinds), list(self.kinds.values()))
        return kind(self.family.tables[self.rng.random() > self.first_table_share])

    def pick(self, *choices: str) -> str:
        return self.rng.choice(choices)

    def key(self) -> int:
        return self.rng.choice(self.hot if self.rng.random() < 0.85 else KEYS)

    def value(self) -> int:
        return self.rng.randrange(1, 100)

    def row(self) -> str:
        return f"({self.key()}, {self.key() if self.rng.random() < 0.8 else self.null}, {self.value()})"

    def other(self, table: str) -> str:
        return self.family.tables[table == self.family.tables[0]]

    def where(self, table: str, several: float = 0.2) -> str:
        """A condition that PostgreSQL serves from the index on `id`, so that it visits rows in key order."""
        key = self.key()
        if self.rng.random() < several and table != "heap":
            condition = f"id BETWEEN {key - 1} AND {key + self.rng.randint(1, 3)}"
        elif table in self.family.unique and self.rng.random() < 0.3:
            condition = f"u = {key}"
        else:
            condition = f"id = {key}"
        return condition + self.pick("", "", "", " AND v % 2 = 0", " AND v + 0 < 70")

    def returning(self) -> str:
        return self.pick("", " RETURNING *")

    def read(self, table: str) -> str:
        return self.pick(
            f"SELECT * FROM {table}",
            f"SELECT * FROM {table} WHERE {self.where(table)}",
            f"SELECT id, v FROM {table} WHERE u = {self.key()}",
            f"SELECT count(*), sum(v) FROM {table}",
            self.pick("SELECT 1", f"SELECT * FROM {table} WHERE false"),  # These take a snapshot too.
        )

    def locking_read(self, table: str) -> str:
        lock, wait = "FOR " + self.pick(*ROW_LOCKS), self.pick("", "", "", " NOWAIT", " SKIP LOCKED")
        if self.rng.random() < 0.15:
            join = f"{self.pick('JOIN', 'LEFT JOIN')} {self.other(table)} o ON o.id = t.u"
            return f"SELECT * FROM {table} t {join} WHERE t.id = {self.key()} {lock} OF t{wait}"
        if self.rng.random() < 0.15:
            return f"SELECT * FROM {table} WHERE id BETWEEN 1 AND 5 ORDER BY id LIMIT 1 {lock}{wait}"
        return f"SELECT * FROM {table} WHERE {self.where(table)} {lock}{wait}"

    def insert(self, table: str) -> str:
        rows = self.pick(self.row(), self.row(), self.row(), f"{self.row()}, {self.row()}")
        return self.pick(
            *[f"INSERT INTO {table} VALUES {rows}"] * 6,
            f"INSERT INTO {table} (id, u) VALUES ({self.key()}, {self.key()}) RETURNING *",
        )

    def upsert(self, table: str) -> str:
        rows = self.pick(*[self.row()] * 5, f"{self.row()}, {self.row()}")
        target = "(u)" if table in self.family.unique and self.rng.random() < 0.4 else "(id)"
        update = f"{target} DO UPDATE SET " + self.pick(
            "v = t.v + excluded.v", "v = excluded.v, u = excluded.u"
        )
        anything = "DO NOTHING" if table not in FAMILIES["deferrable"].tables else "(id) DO NOTHING"
        action = self.pick(anything, f"{target} DO NOTHING", update, update, update + " WHERE t.v % 2 = 0")
        return f"INSERT INTO {table} AS t VALUES {rows} ON CONFLICT {action}{self.returning()}"

    def update(self, table: str) -> str:
        value = self.pick(f"v + {self.value()}", "v + 1", str(self.value()))
        return f"UPDATE {table} SET v = {value} WHERE {self.where(table)}{self.returning()}"

    def update_key(self, table: str) -> str:
        change = self.pick(
            f"id = {self.rng.choice(KEYS)}",
            f"id = {self.key()}",
            f"u = {self.key()}",
            f"u = {self.rng.choice(KEYS)}",
            f"u = {self.null}",
            "id = id, v = v + 1",
        )
        return f"UPDATE {table} SET {change} WHERE {self.where(table, several=0)}{self.returning()}"

    def delete(self, table: str) -> str:
        return f"DELETE FROM {table} WHERE {self.where(table)}{self.returning()}"

    def merge(self, table: str) -> str:
        update, insert = (
            "UPDATE SET v = t.v + s.v",
            "WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.u::int, s.v)",
        )
        clauses = self.pick(
            f"WHEN MATCHED THEN {update} {insert}",
            f"WHEN MATCHED AND t.v % 2 = 0 THEN DELETE WHEN MATCHED THEN {update} {insert}",
            f"WHEN MATCHED AND t.v < 70 THEN {update}",
            f"WHEN MATCHED THEN DELETE {insert}",
        )
        return f"MERGE INTO {table} t USING (VALUES {self.row()}) s (id, u, v) ON t.id = s.id {clauses}"

    def combined(self, table: str) -> str:
        other = self.other(table)
        return self.pick(
            f"UPDATE {table} t SET v = t.v + o.v FROM {other} o "
            f"WHERE t.id = {self.key()} AND o.id = t.u RETURNING t.*",
            f"UPDATE {table} SET v = (SELECT sum(v) FROM {table}) WHERE id = {self.key()} RETURNING *",
            f"WITH gone AS (DELETE FROM {table} WHERE id = {self.key()} RETURNING id, u, v) "
            f"INSERT INTO {other} SELECT * FROM gone RETURNING *",
            f"UPDATE {table} SET v = v + 1 WHERE id = (SELECT id FROM {table} WHERE id BETWEEN 1 AND 5 "
            "AND v % 2 = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING *",
        )

    def by_ctid(self, table: str) -> str:
        """The values of `ctid` differ from PostgreSQL's, so none is shown."""
        batch = f"SELECT ctid FROM {table} WHERE {self.where(table, several=0)}"
        lock = self.pick("", "", "", " LIMIT 1", " FOR UPDATE SKIP LOCKED")
        where = self.pick(
            f"t.ctid IN ({batch}{lock})",
            f"t.ctid = ANY (ARRAY({batch}{lock}))",
            f"t.ctid = ({batch}{lock})",
            f"EXISTS (SELECT FROM ({batch}) b (place) WHERE place = t.ctid)",
        )
        update, joined = f"UPDATE {table} t SET v = t.v + {self.value()}", f"({batch}) b (place)"
        return self.pick(
            f"{update} WHERE {where} RETURNING *",
            f"{update} FROM {joined} WHERE t.ctid = place RETURNING t.*",
            f"DELETE FROM {table} t WHERE {where} RETURNING *",
            f"SELECT * FROM {table} t WHERE {where} FOR {self.pick(*ROW_LOCKS[:3])}",
            f"MERGE INTO {table} t USING {joined} ON t.ctid = place WHEN MATCHED THEN UPDATE SET v = t.v + 1",
        )

    def cursor(self, session: str, query: str, *moves: str) -> str:
        """Declares the session's cursor WITH HOLD, or else moves or closes it."""
        if session not in self.declared:
            self.declared.add(session)
            return f"DECLARE c SCROLL CURSOR WITH HOLD FOR {query} ORDER BY id"
        if self.rng.random() < 0.1:
            self.declared.remove(session)
            return "CLOSE c"
        return self.pick("FETCH c", "FETCH 2 c", "FETCH FIRST c", "MOVE BACKWARD c", *moves)

    def held_cursor(self, session: str) -> str:
        return self.cursor(session, "SELECT id FROM invoice", *["SELECT advance('c')"] * 5)

    def kept_rows(self, session: str) -> str:
        """Rows of `wide` stay in cursors, temporary tables and variables, while its columns change."""
        drop = f"ALTER TABLE wide DROP COLUMN IF EXISTS {self.pick('a', 'b', 'c', 'e')}"
        choice, row = self.rng.random(), f"id = {self.key()}"
        if choice < 0.2:
            return self.pick(drop, drop, "ALTER TABLE wide ADD COLUMN IF NOT EXISTS e int")
        if choice < 0.3:
            return (
                "DO $$ DECLARE rs wide[] := ARRAY(SELECT w FROM wide w ORDER BY id); "
                f"BEGIN {drop}; UPDATE wide SET d = (rs[{self.key()}]).d + 1 WHERE {row}; END $$"
            )
        if choice < 0.65:
            return self.cursor(session, "SELECT w, ARRAY[w] FROM wide w")
        if session not in self.keeping:
            self.keeping.add(session)
            return "CREATE TEMP TABLE kept AS SELECT id, w AS r, ARRAY[w] AS rs FROM wide w"
        return self.pick(
            "SELECT * FROM kept",
            f"SELECT (r).d, (rs[1]).d, to_jsonb(r) FROM kept WHERE {row}",
            f"UPDATE wide SET d = (SELECT (r).d + 1 FROM kept WHERE id = {self.key()}) WHERE {row} RETURNING *",
            f"SELECT * FROM wide WHERE {row}",
        )

    def call(self, table: str) -> str:
        sums = "volatile_sum(), stable_sum()"
        return self.pick(
            *[f"SELECT book({self.key()}, {self.rng.choice(KEYS)})"] * 2,
            f"UPDATE room SET v = v + {self.value()} WHERE id = {self.key()} RETURNING v, stable_sum()",
            f"UPDATE room SET u = volatile_sum() WHERE id = {self.key()} RETURNING *",
            f"WITH r AS (SELECT * FROM room WHERE id = {self.key()} FOR UPDATE) SELECT *, {sums} FROM r",
        )

    def lock(self, table: str) -> str:
        return self.pick(
            *[f"LOCK TABLE {table} IN {self.pick(*TABLE_LOCKS)} MODE{self.pick('', '', ' NOWAIT')}"] * 4,
            f"SELECT pg_advisory_xact_lock{self.pick('', '_shared')}({self.key()})",
        )

    def ddl(self, table: str) -> str:
        return self.pick(
            f"ALTER TABLE {table} ADD COLUMN w int{self.pick('', ' DEFAULT 7')}",
            f"ALTER TABLE {table} ADD COLUMN IF NOT EXISTS w int NOT NULL DEFAULT 8",
            f"ALTER TABLE {table} DROP COLUMN IF EXISTS w",
            f"ALTER TABLE {table} ALTER v SET DEFAULT {self.value()}",
            f"ALTER TABLE {table} ADD CONSTRAINT bound CHECK (v < 100){self.pick('', ' NOT VALID')}",
            f"ALTER TABLE {table} VALIDATE CONSTRAINT bound",
            f"CREATE INDEX {table}_v ON {table} (v)",
            f"DROP INDEX IF EXISTS {table}_v",
            f"TRUNCATE {self.family.tables[1]}",
            f"CREATE TABLE extra AS SELECT id, v FROM {table}",
            "SELECT * FROM extra",
            "DROP TABLE IF EXISTS extra",
        )
