"""Named NOT NULL constraints and NOT ENFORCED, on a table and on its child or partition."""

from collections.abc import Iterator
from random import Random

CONSTRAINTS = """SELECT conrelid::regclass, conname, contype, conkey, convalidated, conenforced, conislocal,
    coninhcount, pg_get_constraintdef(oid) FROM pg_constraint
    WHERE connamespace = 'public'::regnamespace -- 18"""
NULLABLE = """SELECT table_name, column_name, is_nullable FROM information_schema.columns
    WHERE table_schema = 'public'"""


def change(rng: Random, is_uniform: bool) -> str:
    """NOT VALID is drawn only where parent and child change together, since other cases differ from PostgreSQL."""
    column, enforced = rng.choice("abc"), rng.choice(["ENFORCED", "NOT ENFORCED"])
    name = rng.choice([f"{column}_set", f"{column}_set", f"t_{column}_not_null"])
    validity = rng.choice(["", " NOT VALID"]) if is_uniform else ""
    actions = [
        f"ADD CONSTRAINT {column}_set NOT NULL {column}{validity}",
        f"ADD CONSTRAINT {column}_set NOT NULL {column}{validity}",
        f"ADD NOT NULL {column}{rng.choice([validity, validity, ' NO INHERIT'])}",
        f"ALTER {column} SET NOT NULL",
        f"ALTER {column} DROP NOT NULL",
        f"DROP CONSTRAINT IF EXISTS {name}",
        f"VALIDATE CONSTRAINT {rng.choice([name, name, 'small', 'known'])}",
        f"RENAME CONSTRAINT {name} TO {column}_{rng.choice(['set', 'given'])}",
        f"ALTER CONSTRAINT {name} {rng.choice(['INHERIT', 'NO INHERIT'])}",
        f"DROP CONSTRAINT IF EXISTS small, ADD CONSTRAINT small CHECK ({column} < 4) {enforced}{validity}",
        f"ALTER CONSTRAINT known {enforced}",
    ]
    action = rng.choice(actions)
    targets = ["t"] if is_uniform else ["t", "t", "child", "t" if action.startswith(("ADD", "VALIDATE")) else "ONLY t"]
    return f"ALTER TABLE {rng.choice(targets)} {action}"


def write(rng: Random) -> str:
    table, column = rng.choice(["t", "child"]), rng.choice("abc")
    values = rng.choices([*"0123" * 2, "4", "NULL"], k=3)
    return rng.choice(
        [f"INSERT INTO {table} VALUES ({rng.randrange(9)}, {', '.join(values)})"] * 2
        + [
            f"UPDATE t SET {column} = {values[0]} WHERE id = {rng.randrange(9)}",
            f"DELETE FROM t WHERE {column} IS NULL OR {column} = 4 RETURNING *",
            f"SELECT count(*), count({column}), count(*) FILTER (WHERE {column} >= 4) FROM t",
            f"SELECT * FROM t WHERE {column} IS {rng.choice(['', 'NOT '])}NULL",
            "SELECT t.* FROM t LEFT JOIN keys ON k = c WHERE k IS NULL",
        ]
    )


def statements(rng: Random) -> Iterator[str]:
    yield "CREATE TABLE keys (k int PRIMARY KEY)"
    yield "INSERT INTO keys VALUES (0), (1), (2), (3)"
    for _ in range(3):
        columns = [f"{c} int {rng.choice(['', 'NOT NULL', f'CONSTRAINT {c}_set NOT NULL'])}" for c in "ab"]
        columns += [f"c int CONSTRAINT known REFERENCES keys {rng.choice(['', 'ENFORCED', 'NOT ENFORCED'])}"]
        columns += rng.choice(
            [[], ["CONSTRAINT c_set NOT NULL c"], ["CONSTRAINT small CHECK (a < 4) NOT ENFORCED"]]
        )
        table = f"CREATE TABLE t (id int, {', '.join(columns)})"
        yield from rng.choice(
            [
                (
                    table,
                    f"CREATE TABLE child ({rng.choice(['', 'NOT NULL b', 'a int NOT NULL'])}) INHERITS (t)",
                ),
                (table, "CREATE TABLE child (LIKE t INCLUDING ALL)"),
                (f"{table} PARTITION BY LIST (id)", "CREATE TABLE child PARTITION OF t DEFAULT"),
            ]
        )
        is_uniform = rng.random() < 0.5
        for _ in range(20):
            yield from (write(rng), write(rng), change(rng, is_uniform))
            yield rng.choice([CONSTRAINTS, CONSTRAINTS, NULLABLE])
        yield from ("TABLE t", "DROP TABLE child, t")
