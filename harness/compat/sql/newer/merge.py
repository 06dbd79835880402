"""MERGE with RETURNING and BY SOURCE: on tables and views, in WITH, and under row-level security."""

from collections.abc import Iterator
from random import Random

ROLES = ["clerk"]
RETURNED = ["merge_action()", "t.*", "s.*", "old.*", "new.*", "old.a, new.a", "new.a - old.a", "t.id, s.id"]
RETURNED += ["(SELECT merge_action() || t.b)", "old IS NULL, new IS NULL", "*"]
INSTEAD = """CREATE FUNCTION instead() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF tg_op = 'DELETE' THEN DELETE FROM target WHERE id = old.id; RETURN old; END IF;
    IF new.a = 3 THEN RETURN NULL; END IF;
    IF tg_op = 'UPDATE' THEN UPDATE target SET a = new.a, b = new.b WHERE id = old.id;
    ELSE INSERT INTO target VALUES (new.id, new.a, new.b); END IF;
    RETURN new; END $$"""


def rows(rng: Random) -> str:
    ids = rng.sample(range(12), rng.randint(1, 6))
    return "VALUES " + ", ".join(
        f"({n}, {rng.choice([*'012345', 'NULL::int'])}, '{rng.choice('xyz')}')" for n in ids
    )


def when(rng: Random, is_last: bool, kind: str) -> str:
    visible = {"MATCHED": "st", "NOT MATCHED BY SOURCE": "t"}.get(kind, "s")
    side = rng.choice(visible)
    condition = rng.choice([f"{side}.a > {rng.randrange(5)}", f"{side}.id % 3 = 0", f"{side}.b <> 'x'"])
    if visible == "s":
        actions = ["INSERT VALUES (s.id, s.a, s.b)", "INSERT (id, b) VALUES (s.id, 'new')"] * 2
    else:
        actions = [f"UPDATE SET a = ({side}.a + 1) % 7", f"UPDATE SET (a, b) = (DEFAULT, {side}.b)", "DELETE"]
    guard = "" if is_last and rng.random() < 0.5 else f" AND {condition}"
    return f"WHEN {kind}{guard} THEN {rng.choice([*actions, 'DO NOTHING'])}"


def merge(rng: Random) -> str:
    target = rng.choice(["target", "target", "plain", "checked", "triggered"])
    source = rng.choice(["source s", f"({rows(rng)}) s (id, a, b)", "(SELECT * FROM source WHERE a > 2) s"])
    kinds = rng.choices(["MATCHED", "NOT MATCHED BY SOURCE", "NOT MATCHED BY TARGET"], k=rng.randint(1, 5))
    clauses = " ".join(when(rng, kind not in kinds[n + 1 :], kind) for n, kind in enumerate(kinds))
    clauses = clauses.replace(" BY TARGET", rng.choice(["", " BY TARGET"]))
    if target == "checked" and rng.random() < 0.5:
        clauses = clauses.replace("'new'", "'bad'").replace("(DEFAULT, t.b)", "(DEFAULT, 'bad')")
    # A row that this hides would be inserted again, which violates the key.
    extra = "" if "INSERT" in clauses else rng.choice(["", " AND t.a < 4", " AND s.b = 'x'"])
    start = f"MERGE INTO {target} t USING {source} ON t.id = s.id{extra} {clauses}"
    returning = ", ".join(rng.sample(RETURNED, rng.randint(1, 3)))
    return rng.choice(
        [
            start,
            f"{start} RETURNING {returning}",
            f"{start} RETURNING {returning}",
            f"WITH m AS ({start} RETURNING merge_action() AS x, t.a) SELECT x, sum(a) FROM m GROUP BY x",
            f"WITH m AS ({start} RETURNING merge_action(), t.id) INSERT INTO log TABLE m RETURNING *",
            f"WITH source AS (SELECT id + 1 AS id, a, b FROM source) {start} RETURNING {returning}",
            f"COPY ({start} RETURNING {returning}) TO STDOUT",
        ]
    )


def statements(rng: Random) -> Iterator[str]:
    columns = "id int PRIMARY KEY, a int DEFAULT 1, b text"
    if rng.random() < 0.3:
        yield f"CREATE TABLE target ({columns}) PARTITION BY RANGE (id)"
        yield "CREATE TABLE low PARTITION OF target FOR VALUES FROM (0) TO (6)"
        yield "CREATE TABLE high PARTITION OF target DEFAULT"
    else:
        yield f"CREATE TABLE target ({columns})"
        yield "ALTER TABLE target SPLIT AT VALUES (6)"
    yield f"CREATE TABLE source ({columns})"
    yield "CREATE TABLE log (action text, id int)"
    yield f"INSERT INTO source {rows(rng)}"
    yield "CREATE VIEW plain WITH (security_invoker) AS SELECT * FROM target"
    yield "CREATE VIEW checked AS SELECT * FROM target WHERE b <> 'bad' WITH CHECK OPTION"
    yield "CREATE VIEW triggered AS SELECT id, a + 0 AS a, b FROM target"
    yield INSTEAD
    events = "INSERT OR UPDATE OR DELETE"
    yield f"CREATE TRIGGER instead INSTEAD OF {events} ON triggered FOR EACH ROW EXECUTE FUNCTION instead()"
    for has_policies in False, True:
        if has_policies:
            yield "CREATE ROLE clerk"
            yield "GRANT ALL ON ALL TABLES IN SCHEMA public TO clerk"
            yield "ALTER TABLE target ENABLE ROW LEVEL SECURITY"
            # All keys stay visible, so that no statement violates both a policy and the key.
            yield "CREATE POLICY reads ON target FOR SELECT USING (a IS DISTINCT FROM -1)"
            yield f"CREATE POLICY inserts ON target FOR INSERT WITH CHECK (id <> {rng.randrange(12)})"
            check = rng.choice(["", " WITH CHECK (a IS DISTINCT FROM 5)"])
            yield f"CREATE POLICY updates ON target FOR UPDATE USING (id <> {rng.randrange(12)}){check}"
            yield f"CREATE POLICY deletes ON target FOR DELETE USING (id <> {rng.randrange(12)})"
            yield "ALTER TABLE source ENABLE ROW LEVEL SECURITY"
            yield "CREATE POLICY reads ON source USING (id % 4 <> 1)"
            # Likewise, none violates both a policy and the check option.
            yield "CREATE OR REPLACE VIEW checked AS SELECT * FROM target"
        for _ in range(15):
            yield f"INSERT INTO target {rows(rng)} ON CONFLICT DO NOTHING"
            if has_policies:
                yield "SET ROLE clerk"
            for _ in range(3):
                yield from (merge(rng), "TABLE target")
            if has_policies:
                yield "RESET ROLE"
    yield "TABLE log"
