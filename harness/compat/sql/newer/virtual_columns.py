"""Virtual generated columns: reads, writes, checks, triggers and changes of their expressions."""

from collections.abc import Iterator
from random import Random

EXPRESSIONS = [
    "a * 2",
    "a + b",
    "coalesce(a, 7)",
    "nullif(a, b)",
    "length(s)",
    "5",
    "id % 3",
    "greatest(a, b)",
]
NOTE = """CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO log VALUES (tg_when, tg_op, old.id, old.v, new.id, new.v);
    IF tg_op = 'DELETE' THEN RETURN old; END IF;
    new.v := 99; RETURN new; END $$"""
COLUMNS = """SELECT attname, attgenerated, attnotnull, pg_get_expr(adbin, adrelid) FROM pg_attribute
    LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attrelid = 't'::regclass AND attnum > 0 AND NOT attisdropped -- 18"""


def number(rng: Random) -> str:
    return rng.choice([*"0123456", "NULL"])


def write(rng: Random) -> str:
    key = rng.randrange(20)
    values = f"{key}, {number(rng)}, {number(rng)}, '{'x' * rng.randrange(4)}'"
    return rng.choice(
        [f"INSERT INTO t VALUES ({values}) ON CONFLICT (id) DO UPDATE SET b = excluded.v + t.v RETURNING *"]
        * 3
        + [
            f"INSERT INTO t (id, a, b, s, v) VALUES ({values}, {rng.choice(['DEFAULT', 'DEFAULT', '1'])})",
            f"UPDATE t SET a = {number(rng)} WHERE id = {key} RETURNING old.v, new.v",
            f"UPDATE t SET b = v % 7, v = DEFAULT WHERE v = {number(rng)} RETURNING *",
            f"DELETE FROM t WHERE v = {number(rng)} AND id % 2 = 0 RETURNING v",
        ]
    )


def read(rng: Random) -> str:
    return rng.choice(
        [
            f"SELECT * FROM t WHERE v > {number(rng)}",
            "SELECT t, to_jsonb(t) FROM t",
            "SELECT v, count(*) FROM t GROUP BY ROLLUP (v)",
            "SELECT g, v FROM generate_series(0, 20) g LEFT JOIN t ON id = g",
            "SELECT id, v FROM t ORDER BY v DESC, id LIMIT 5 -- ordered",
            "SELECT x.id, (SELECT count(*) FROM t WHERE v = x.v) FROM t x",
            f"COPY {rng.choice(['t', '(TABLE t)'])} TO STDOUT",
            COLUMNS,
            "SELECT column_name, is_generated FROM information_schema.columns WHERE table_name = 't'",
        ]
    )


def change(rng: Random) -> str:
    expression = rng.choice(EXPRESSIONS)
    usual = [
        f"ALTER v SET EXPRESSION AS ({expression})",
        f"ALTER stored SET EXPRESSION AS ({expression})",
        f"ALTER v {rng.choice(['SET', 'DROP'])} NOT NULL",
        f"ALTER v TYPE {rng.choice(['int', 'bigint'])}",
        f"ADD IF NOT EXISTS w int GENERATED ALWAYS AS ({expression})",
        "DROP IF EXISTS w",
        f"DROP CONSTRAINT IF EXISTS small, ADD CONSTRAINT small CHECK (v < {rng.randint(6, 14)})",
        "DROP CONSTRAINT IF EXISTS small",
    ]
    refused = ["ALTER v DROP EXPRESSION", "ALTER v SET DEFAULT 1", "ADD UNIQUE (id, v)"]
    refused += ["ADD x int GENERATED ALWAYS AS (v + 1)", "ADD x float8 GENERATED ALWAYS AS (random())"]
    return "ALTER TABLE t " + rng.choice(usual * 3 + refused)


def statements(rng: Random) -> Iterator[str]:
    virtual = f"v int GENERATED ALWAYS AS ({rng.choice(EXPRESSIONS)}) {rng.choice(['', 'VIRTUAL'])}"
    virtual += rng.choice(["", "", " NOT NULL", " CONSTRAINT small CHECK (v < 9)"])
    columns = (
        f"id int PRIMARY KEY, a int, b int, s text, {virtual}, stored int GENERATED ALWAYS AS (a) STORED"
    )
    if rng.random() < 0.3:
        yield f"CREATE TABLE t ({columns}) PARTITION BY RANGE (id)"
        yield "CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10)"
        yield "CREATE TABLE high PARTITION OF t DEFAULT"
    else:
        yield f"CREATE TABLE t ({columns})"
    yield "CREATE TABLE log (timing text, operation text, old_id int, old_v bigint, new_id int, new_v bigint)"
    for _ in range(25):
        yield from (write(rng), write(rng), write(rng), read(rng), change(rng), read(rng))
    yield NOTE
    for timing in "BEFORE", "AFTER":
        events = "INSERT OR UPDATE OR DELETE"
        yield f"CREATE TRIGGER note_{timing} {timing} {events} ON t FOR EACH ROW EXECUTE FUNCTION note()"
    for _ in range(10):
        yield from (write(rng), write(rng), "DELETE FROM log RETURNING *")
    yield f"CREATE TABLE twin (LIKE t {rng.choice(['', 'INCLUDING GENERATED', 'INCLUDING ALL'])})"
    yield "INSERT INTO twin (id, a, b, s) VALUES (1, 2, 3, 'x') RETURNING *"
    yield f"ALTER TABLE t DROP a {rng.choice(['RESTRICT', 'CASCADE'])}"
    yield "TABLE t"
