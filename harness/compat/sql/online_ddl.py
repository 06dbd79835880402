"""The rounds of schedules.py in which online DDL runs beside writers at READ COMMITTED.

An index build cannot be held between two steps, so these sessions run freely. Each writer has rows of its
own. Its answers therefore depend on no timing, and must equal those that PostgreSQL gives afterwards, without
any DDL. The final rows must be equal too, and each index must agree with its table as soon as it is built.
"""

import contextlib
import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from harness.compat.sql.interleave import Answer, Failure, Session
from harness.compat.sql.recording import LEVELS, Database

WRITERS = 4
ROWS = 150  # Of each writer. A build indexes the first 256 rows of a table in another way than the others.
BLOCK = 100_000  # The ids and the values of `u` that belong to one writer.
CHANGES = 4  # Of the schema, in one round.
TABLES = ["plain", "watched", "parent", "child", "parted"]
STORED = {"parted": "part"}  # The partition that has the rows.

SETUP = f"""
    CREATE FUNCTION fits(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 >= 0; END';
    CREATE TABLE plain (id int PRIMARY KEY, u int, v int);
    INSERT INTO plain SELECT w * {BLOCK} + n, w * {BLOCK} + n, n
        FROM generate_series(1, {WRITERS}) w, generate_series(1, {ROWS}) n;
    CREATE TABLE watched (LIKE plain INCLUDING ALL);
    CREATE TABLE parent (LIKE plain INCLUDING ALL, UNIQUE (id, v));
    CREATE TABLE child (LIKE plain INCLUDING ALL,
        FOREIGN KEY (id, v) REFERENCES parent (id, v) ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE parted (LIKE plain INCLUDING ALL, CHECK (fits(v))) PARTITION BY RANGE (id);
    CREATE TABLE part PARTITION OF parted FOR VALUES FROM (0) TO (MAXVALUE);
    {"".join(f"INSERT INTO {table} TABLE plain;" for table in TABLES[1:])}
    CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        UPDATE plain SET v = v + 1 WHERE id = OLD.id;
        RETURN NEW;
    END $$;
    CREATE TRIGGER early BEFORE UPDATE ON watched FOR EACH ROW EXECUTE FUNCTION touch();
    CREATE CONSTRAINT TRIGGER late AFTER DELETE ON watched INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION touch();"""

ROUTINES = """
    CREATE FUNCTION bump_{0}(k int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
        UPDATE {0} SET v = v + 1 WHERE id = k;
        RETURN k;
    EXCEPTION WHEN division_by_zero THEN RETURN 0;
    END $$;
    CREATE FUNCTION twins_{0}(k int, n int) RETURNS bigint STABLE LANGUAGE plpgsql AS $$ BEGIN
        RETURN (SELECT count(*) FROM {0} WHERE v = n AND abs(id - k) < 1000);
    END $$;"""


def write(rng: random.Random, table: str, first: int) -> list[str]:
    """Statements on the rows from `first` on. They never give two rows one `u`."""
    key, pause = first + rng.randrange(ROWS), "pg_sleep(0.02)::text = ''"
    update = f"UPDATE {table} SET v = v + 1 WHERE id = {key}"
    merge = f"MERGE INTO {table} USING (SELECT {key} AS k) s ON id = k WHEN MATCHED THEN"
    insert = f"INSERT INTO {table} AS t SELECT {key}, NULL, 0 WHERE {pause}"
    return rng.choice(
        [
            [update],
            [f"SELECT bump_{table}({key})"],
            [f"DO 'BEGIN {update}; END'"],
            [f"WITH changed AS ({update} RETURNING *) TABLE changed"],
            [f"WITH d AS (DELETE FROM {table} WHERE id = {key} RETURNING *) INSERT INTO {table} TABLE d"],
            [f"{merge} UPDATE SET v = v + 2"],
            [f"{merge} DELETE WHEN NOT MATCHED THEN INSERT VALUES (k, NULL, 0)"],
            [f"{insert} ON CONFLICT (id) DO UPDATE SET v = t.v + 3"],
            [f"{update} AND {pause} RETURNING twins_{table}(id, v - 1)"],
            [f"UPDATE {table} SET u = u - 1 WHERE id BETWEEN {first} AND {first + 20}"],
            ["SAVEPOINT s", update, rng.choice(["RELEASE s", "ROLLBACK TO s"])],
            [f"DECLARE c CURSOR FOR SELECT v FROM {table} WHERE id = {key}", update, "FETCH c", "CLOSE c"],
        ]
    )


def changes(rng: random.Random, table: str) -> Iterator[str]:
    """Online DDL, and what takes it back. None of it returns a row."""
    if rng.random() < 0.15:
        yield f"ALTER TABLE {table} ADD CONSTRAINT bound CHECK (v >= 0) NOT VALID"
        yield f"ALTER TABLE {table} VALIDATE CONSTRAINT bound"
        yield f"ALTER TABLE {table} DROP CONSTRAINT bound"
        return
    keys = rng.choice(["(v)", "(v)", "(id, v)", "((v + u)) WHERE v % 2 = 0", "USING gin ((ARRAY[u, v]))"])
    unique, keys = rng.choice([("", keys), ("", keys), ("UNIQUE", rng.choice(["(u)", "((-u))", "(v, id)"]))])
    yield f"CREATE {unique} INDEX {rng.choice(['CONCURRENTLY'] * 3 + [''])} built ON {table} {keys}"
    yield "TABLE isochrone.index_faults"
    if rng.random() < 0.2:
        yield "REINDEX INDEX CONCURRENTLY built"
    yield "DROP INDEX CONCURRENTLY built"


def run_writer(
    rng: random.Random, session: Session, table: str, first: int, done: threading.Event
) -> list[tuple[str, Answer]]:
    trace = []
    with contextlib.closing(session):
        while not done.is_set():
            writes = [sql for _ in range(rng.randint(1, 3)) for sql in write(rng, table, first)]
            # A first statement would be run again after a conflict, which would hide it.
            steps = ["BEGIN", "SELECT 1", *writes, f"SELECT pg_sleep({rng.choice([0, 0.03, 0.1])})", "COMMIT"]
            trace += [(sql, session.ask(sql)) for sql in steps]
    return trace


def run_round(seed: int, postgres_port: int, ports: list[int]) -> int:
    """Returns how many answers were compared. A difference is a `Failure`."""
    rng, name, done = random.Random(seed), f"online_{seed}", threading.Event()
    table = TABLES[seed % len(TABLES)]
    written, stored = "parent" if table == "child" else table, STORED.get(table, table)
    with (
        contextlib.closing(Database([postgres_port], name)) as theirs,
        contextlib.closing(Database(ports, name)) as ours,
        ThreadPoolExecutor(WRITERS) as pool,
    ):
        for database in theirs, ours:
            database.monitors[0].must(SETUP + ROUTINES.format(written))
        ours.monitors[0].must(f"ALTER TABLE {stored} SPLIT AT VALUES ({WRITERS * BLOCK})")
        writers = []
        try:
            for n in range(1, WRITERS + 1):
                session = Session(rng.choice(ports), name, default_transaction_isolation=LEVELS[0])
                own = random.Random(rng.random())
                writers.append(pool.submit(run_writer, own, session, written, n * BLOCK + 1, done))
            for sql in (sql for _ in range(CHANGES) for sql in changes(rng, stored)):
                if (answer := rng.choice(ours.monitors).must(sql)).rows:
                    raise Failure(f"{sql}: {answer}")
        finally:
            done.set()
        trace = [step for writer in writers for step in writer.result()]
        trace += [(sql, ours.monitors[0].must(sql)) for sql in (f"TABLE {each}" for each in TABLES)]
        for at, (sql, got) in enumerate(trace):
            if (want := theirs.monitors[0].ask(sql.replace("pg_sleep(", "pg_sleep(0 * "))) != got:
                steps = "\n".join(sql for sql, _ in trace[max(at - 6, 0) : at + 1])
                raise Failure(f"PostgreSQL: {want} | Isochrone: {got}, at the end of\n{steps}")
        return len(trace)
