"""RETURNING old and new: on tables, partitions and views, with triggers and under other names."""

from collections.abc import Iterator
from random import Random

ITEMS = ["{o}.*", "{n}.*", "{o}", "{n}", "{o}.a, {n}.a", "{n}.a - {o}.a AS gain", "t.*", "{o}.id IS NULL"]
ITEMS += ["(SELECT {o}.b || {n}.b)", "{o} IS DISTINCT FROM {n}", "to_jsonb({o})", "coalesce({n}.b, {o}.b)"]
ITEMS += ["(SELECT count(*) FROM generate_series({o}.a, {n}.a))", "{o}.twice, {n}.twice"]
NAMES = {
    "": ("old", "new"),
    "WITH (OLD AS o) ": ("o", "new"),
    "WITH (NEW AS n, OLD AS o) ": ("o", "n"),
    "WITH (OLD AS new, NEW AS old) ": ("new", "old"),
}
WRONG_NAMES = ["OLD AS t", "OLD AS x, NEW AS x", "NEW AS x, NEW AS y"]
ADJUST = """CREATE FUNCTION adjust() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN new.b := upper(new.b); RETURN CASE WHEN new.a IS DISTINCT FROM 4 THEN new END; END $$"""


def write(rng: Random) -> str:
    target, key = rng.choice(["base", "base", "shown"]), rng.randrange(20)
    rows = ", ".join(f"({n}, {rng.randrange(9)}, '{rng.choice('xyz')}')" for n in rng.sample(range(20), 3))
    insert = f"INSERT INTO {target} AS t (id, a, b) VALUES {rows} ON CONFLICT"
    start = rng.choice(
        [
            f"{insert} DO NOTHING",
            f"{insert} (id) DO UPDATE SET a = excluded.a + t.a",
            f"{insert} (id) DO UPDATE SET b = excluded.b WHERE t.a > 3",
            f"UPDATE {target} t SET a = {rng.choice(['a + 1', 'NULL', 'DEFAULT'])} WHERE id % 5 = {key % 5}",
            f"UPDATE {target} t SET id = {rng.randrange(20)} WHERE id = {key}",
            f"UPDATE {target} t SET b = g::text FROM generate_series({key}, {key + 3}) g WHERE id = g",
            f"DELETE FROM {target} t WHERE id % 7 = {key % 7}",
            f"DELETE FROM {target} t USING generate_series({key}, {key + 1}) g WHERE id = g",
        ]
    )
    options, (old, new) = rng.choice(list(NAMES.items()))
    items = ITEMS + ["{o}.tableoid::regclass, {n}.tableoid::regclass"] * (target == "base")
    returning = ", ".join(rng.sample(items, rng.randint(1, 3))).format(o=old, n=new)
    usual = f"{start} RETURNING {options}{returning}"
    return rng.choice(
        [usual] * 12
        + [f"WITH w AS ({start} RETURNING old.a AS x, new.a AS y) SELECT sum(x), sum(y) FROM w"] * 2
        + [f"{start} RETURNING WITH ({rng.choice(WRONG_NAMES)}) 1"]
    )


def statements(rng: Random) -> Iterator[str]:
    columns = "id int PRIMARY KEY, a int DEFAULT 2, b text, twice int GENERATED ALWAYS AS (a * 2) STORED"
    if rng.random() < 0.4:
        yield f"CREATE TABLE base ({columns}) PARTITION BY RANGE (id)"
        yield "CREATE TABLE low PARTITION OF base FOR VALUES FROM (0) TO (10)"
        yield "CREATE TABLE high PARTITION OF base DEFAULT"
    else:
        yield f"CREATE TABLE base ({columns})"
        yield "ALTER TABLE base SPLIT AT VALUES (10)"
    yield "CREATE VIEW shown AS SELECT b, id, a, twice, 'fixed'::text AS constant FROM base"
    yield from (write(rng) for _ in range(60))
    yield ADJUST
    yield "CREATE TRIGGER adjust BEFORE INSERT OR UPDATE ON base FOR EACH ROW EXECUTE FUNCTION adjust()"
    yield from (write(rng) for _ in range(60))
    yield "TABLE base"
