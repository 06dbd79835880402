"""Queries and changes of random hierarchies: partitions of all strategies, or children by INHERITS."""

import itertools
from collections.abc import Iterator
from random import Random

COLUMNS = "id int NOT NULL", "a int", "b text", "d date", "v int"
VALUES = {
    "a": [str(n) for n in range(-3, 7)],
    "(abs(a))": [str(n) for n in range(7)],
    "b": [f"'{word}'" for word in ("", "a", "ab", "b", "c", "ca", "x")],
    "d": [f"'2024-0{month}-{day}'" for month in (1, 2, 3) for day in ("01", "02", "29")],
}
TRIGGERS = """
CREATE FUNCTION of_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO log VALUES (concat_ws(' ', TG_WHEN, TG_OP, TG_TABLE_NAME, OLD, NEW));
    -- A cascade must be able to move its rows. PostgreSQL would leave an orphan, where Isochrone gives 23503.
    IF TG_OP = 'DELETE' THEN RETURN CASE WHEN OLD.id % 11 > 0 OR OLD.a NOT IN (TABLE o) THEN OLD END; END IF;
    NEW.v = NEW.v + 1;
    RETURN NEW;
END $$;
CREATE FUNCTION of_statement() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO log SELECT concat_ws(' ', TG_OP, id, a, b, d, v) FROM changed;
    RETURN NULL;
END $$;
CREATE TRIGGER b BEFORE INSERT OR UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION of_row();
CREATE TRIGGER a AFTER INSERT OR UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION of_row();
CREATE TRIGGER i AFTER INSERT ON t REFERENCING NEW TABLE changed EXECUTE FUNCTION of_statement();
CREATE TRIGGER u AFTER UPDATE ON t REFERENCING OLD TABLE changed EXECUTE FUNCTION of_statement();
CREATE TRIGGER d AFTER DELETE ON t REFERENCING OLD TABLE changed EXECUTE FUNCTION of_statement()
"""


def value(rng: Random, key: str) -> str:
    return "NULL" if rng.random() < 0.06 else rng.choice(VALUES[key])


def bounds(rng: Random, strategy: str, keys: list[str]) -> list[str]:
    if strategy == "HASH":
        return [f"FOR VALUES WITH (MODULUS {m}, REMAINDER {r})" for m, r in ((2, 0), (4, 1), (4, 3))]
    firsts = VALUES[keys[0]]
    if strategy == "LIST":
        listed = rng.sample([*firsts, "NULL"], 6)
        found = [f"FOR VALUES IN ({', '.join(listed[n::3])})" for n in range(3)]
    else:
        ends = [
            *itertools.product(
                firsts,
                *(["MINVALUE", *VALUES[key][::3], "MAXVALUE"] for key in keys[1:]),
            )
        ]
        chosen = [ends[at] for at in sorted(rng.sample(range(len(ends)), 3))]
        texts = [", ".join(end) for end in (("MINVALUE",) * len(keys), *chosen, ("MAXVALUE",) * len(keys))]
        found = [
            f"FOR VALUES FROM ({x}) TO ({y})" for x, y in itertools.pairwise(texts) if rng.random() < 0.8
        ]
    return found + ["DEFAULT"] * (rng.random() < 0.85)


def create(rng: Random, name: str, keys: list[str], names: list[str]) -> Iterator[str]:
    """Makes a table with its columns in any order, and the tables below it. Without keys, those inherit."""
    names.append(name)
    definition = f"CREATE TABLE {name} (gone int, {', '.join(rng.sample(COLUMNS, len(COLUMNS)))})"
    is_leaf = len(name) > 2 or len(name) > 1 and rng.random() < 0.7
    below = [] if is_leaf else ["", ""]
    if keys and not is_leaf:
        strategy = rng.choice(["RANGE", "RANGE", "LIST", "HASH"])
        key = rng.sample(keys, 1 if strategy == "LIST" else rng.randint(1, 2))
        definition += f" PARTITION BY {strategy} ({', '.join(key)})"
        below = bounds(rng, strategy, key)
    yield f"{definition}; ALTER TABLE {name} DROP gone"
    if is_leaf and rng.random() < 0.5:
        yield f"ALTER TABLE {name} ADD PRIMARY KEY (id)"
        yield f"ALTER TABLE {name} SPLIT AT VALUES (30)"
    for n, bound in enumerate(below):
        yield from create(rng, child := f"{name}{n}", keys, names)
        yield (
            f"ALTER TABLE {name} ATTACH PARTITION {child} {bound}"
            if keys
            else f"ALTER TABLE {child} INHERIT {name}"
        )
    yield f"CREATE INDEX ON {name} ({rng.choice(['a', 'b, a', 'd DESC', 'v'])})"


def condition(rng: Random, depth: int = 2) -> str:
    if depth and rng.random() < 0.6:
        x, y = condition(rng, depth - 1), condition(rng, depth - 1)
        return rng.choice([f"{x} AND {y}", f"{x} AND {y}", f"({x} OR {y})", f"NOT ({x})"])
    key, op = rng.choice([*VALUES]), rng.choice(["=", "=", "<", "<=", ">", ">=", "<>"])
    x, y = value(rng, key), value(rng, key)
    wider = rng.choice({"b": ["text", "varchar"], "d": ["date", "timestamptz"]}.get(key, ["int8", "numeric"]))
    tests = [f"{op} {x}"] * 4 + [
        f"IN ({x}, {y})",
        f"NOT IN ({x}, {y})",
        f"BETWEEN {x} AND {y}",
    ]
    tests += [
        "IS NULL",
        "IS NOT NULL",
        f"IS NOT DISTINCT FROM {x}",
        f"{op} (SELECT {x}::{wider})",
    ]
    return f"{key} {rng.choice([*tests, f'{op} ANY (ARRAY[{x}, {y}]::{wider}[])'])}"


def query(rng: Random, table: str) -> str:
    key, where, direction = (
        rng.choice("abd"),
        condition(rng),
        rng.choice(["", "DESC", "NULLS FIRST"]),
    )
    order = f"ORDER BY {key} {direction}, {rng.choice('abdv')} {rng.choice([direction, ''])}, id"
    return rng.choice(
        [
            f"SELECT tableoid::regclass, x FROM {table} x WHERE {where}",
            f"SELECT * FROM {table} WHERE {where} {order} LIMIT {rng.choice(['3', '9', 'ALL'])} -- ordered",
            f"SELECT id FROM {table} WHERE {where} {order} LIMIT 4 FOR UPDATE SKIP LOCKED -- ordered",
            f"SELECT {key}, count(*), sum(v) FROM {table} WHERE {where} GROUP BY 1",
            f"SELECT min({key}), max({key}) FROM {table} WHERE {where}",
            f"SELECT k, id, x.tableoid::regclass FROM o LEFT JOIN {table} x ON a = k AND {where} WHERE k < 2",
            f"SELECT k, (SELECT count(*) FROM {table} WHERE a {rng.choice('<=>')} k AND {where}) FROM o",
            f"SELECT id FROM t y WHERE NOT EXISTS (SELECT FROM {table} WHERE {key} = y.{key} AND {where})",
            f"EXECUTE by_key({value(rng, 'a')}, {value(rng, 'b')}, {value(rng, 'd')})",
        ]
    )


def insert(rng: Random, table: str, number: int) -> str:
    row = ", ".join(value(rng, key) for key in "abd")
    return f"INSERT INTO {table} (id, a, b, d, v) VALUES ({number}, {row}, 0) RETURNING tableoid::regclass, *"


def change(rng: Random, table: str, number: int) -> str:
    key, where, returning = (
        rng.choice("abd"),
        condition(rng),
        "RETURNING x.tableoid::regclass, x.*",
    )
    some, assigned = (
        f"{where} AND id % 4 = {rng.randrange(4)}",
        f"{key} = {value(rng, key)}",
    )
    return rng.choice(
        [
            f"UPDATE {table} x SET v = (SELECT count(*) FROM t WHERE v <= x.v) WHERE {where} {returning}",
            f"UPDATE {table} x SET {assigned} WHERE {some} {returning}",
            f"UPDATE {table} x SET a = 3 - k FROM o WHERE k = a AND {some} {returning}",
            f"DELETE FROM {table} x WHERE {some} {returning}",
            # PostgreSQL would fire the trigger that keeps a row again for each of its partners.
            f"DELETE FROM {table} x USING o WHERE k > a AND id % 11 > 0 AND {some} {returning}",
            (
                f"WITH gone AS (DELETE FROM {table} WHERE {some} RETURNING *)"
                " INSERT INTO t (id, a, b, d, v) SELECT id, 3 - a, b, d, v FROM gone"
            ),
            (
                f"INSERT INTO t AS x SELECT * FROM t WHERE (a, b, d) IS NOT NULL AND {where}"
                f" ON CONFLICT (id, a, b, d) DO UPDATE SET v = x.v + excluded.id {returning}"
            ),
            (
                f"MERGE INTO {table} USING o ON id = k + {rng.randrange(60)}"
                f" WHEN MATCHED AND {some} THEN DELETE WHEN MATCHED THEN UPDATE SET {assigned}"
                f" WHEN NOT MATCHED AND k = 1 THEN INSERT (id, a, v) VALUES ({number}, k, 0)"
            ),
            f"UPDATE o SET k = {rng.randint(-3, 8)} WHERE k = {rng.randint(-3, 8)}",
            f"INSERT INTO r SELECT id, a, b, d FROM t WHERE {some}",
        ]
    )


def statements(rng: Random) -> Iterator[str]:
    names: list[str] = []
    keys = rng.choice([[], [*VALUES], [*"abd"], [*"abd"]])
    # PostgreSQL's pruning loses rows under some conditions. Isochrone prunes whatever this setting says.
    yield "SET enable_partition_pruning = off"
    yield from create(rng, "t", keys, names)
    yield "CREATE TABLE o (k int PRIMARY KEY); INSERT INTO o SELECT generate_series(-3, 6)"
    yield "CREATE TABLE log (line text); CREATE TABLE r (id int, a int, b text, d date)"
    yield "PREPARE by_key AS SELECT id FROM t WHERE a = $1 AND b >= $2 OR d = $3"
    if keys == [*"abd"]:
        yield "ALTER TABLE t ADD UNIQUE (id, a, b, d)"
        action = rng.choice(["CASCADE", "CASCADE", "SET NULL"])
        yield f"ALTER TABLE r ADD FOREIGN KEY (id, a, b, d) REFERENCES t (id, a, b, d) ON UPDATE {action} ON DELETE {action}"
    yield from (
        sql
        for sql in (
            "ALTER TABLE t ADD FOREIGN KEY (a) REFERENCES o ON UPDATE CASCADE",
            TRIGGERS,
        )
        if rng.random() < 0.5
    )
    for number in range(60):
        yield insert(rng, "t" if keys else rng.choice(names), number)
    for number in range(100, 200, 2):
        table = rng.choice(["t"] * 6 + ["ONLY t", rng.choice(names)])
        yield from (query(rng, table) for _ in range(3))
        yield "ANALYZE" if number == 150 else insert(rng, rng.choice(names), number)
        yield (sql := change(rng, rng.choice(["t", table]), number + 1))
        if sql.startswith("MERGE") and keys:
            # The rows that it moves are in other transition tables than in PostgreSQL.
            yield "DELETE FROM log WHERE line !~ '^(BEFORE|AFTER)'; SELECT"
        yield "WITH l AS (DELETE FROM log RETURNING *) TABLE l UNION ALL SELECT r::text FROM r"
    yield "SELECT tableoid::regclass, * FROM t"
