"""Keys WITHOUT OVERLAPS and foreign keys with PERIOD, over ranges and multiranges."""

from collections.abc import Iterator
from random import Random

DEFINITIONS = """SELECT conname, contype, conperiod, pg_get_constraintdef(oid) FROM pg_constraint
    WHERE connamespace = 'public'::regnamespace -- 18"""


def statements(rng: Random) -> Iterator[str]:
    def span(*lengths: int) -> str:
        start = rng.randrange(0, 30, 5)
        ends = [start, start + rng.choice(lengths), start + 20, start + 25]
        bounds = [f"{2000 + n}-01-01" if kind == "daterange" else n for n in ends]
        first, second = "[{},{})".format(*bounds[:2]), "[{},{})".format(*bounds[2:])
        if kind == "int4multirange":
            usual, rare = "{" + first + "}", ["{}", "{" + f"{first},{second}" + "}"]
        else:
            usual, rare = first, ["empty", f"[{bounds[0]},)"]
        return "NULL" if rng.random() < 0.03 else f"'{rng.choice([usual] * 20 + rare)}'"

    def write() -> str:
        """An update changes one row, since the order of several would decide whether it fails."""
        key, number = rng.randrange(3), rng.randrange(15)
        one = f"WHERE n = {number}"
        parent = f"INSERT INTO parent VALUES ({number}, {key}, {span(5, 5, 10)})"
        whole = "range_agg(r)" if kind == "int4multirange" else "range_merge(range_agg(r))"
        covered = f"SELECT {number}, id, {whole} FROM parent WHERE id = {key} GROUP BY id"
        return rng.choice(
            [
                parent,
                f"{parent} ON CONFLICT DO NOTHING RETURNING n",
                f"{parent} ON CONFLICT DO NOTHING RETURNING n",
                f"UPDATE parent SET r = {span(5, 10, 15)} {one}",
                f"UPDATE parent SET id = {key} {one}",
                f"DELETE FROM parent {one}",
                f"INSERT INTO child VALUES ({number}, {key}, {span(1, 3, 7)}) ON CONFLICT DO NOTHING",
                f"INSERT INTO child {covered} ON CONFLICT DO NOTHING",
                f"UPDATE child SET r = {span(2, 8)} {one}",
                f"DELETE FROM child {one}",
            ]
        )

    yield "CREATE EXTENSION btree_gist"
    for _ in range(2):
        kind = rng.choice(["int4range", "daterange", "numrange", "int4multirange"])
        key = f"{rng.choice(['PRIMARY KEY', 'UNIQUE'])} (id, r WITHOUT OVERLAPS)"
        named = " (id, PERIOD r)" if key.startswith("UNIQUE") or rng.random() < 0.5 else ""
        options = rng.choice(["", "", "MATCH FULL", "ON DELETE NO ACTION", "INITIALLY DEFERRED"])
        reference = f"CONSTRAINT covered FOREIGN KEY (id, PERIOD r) REFERENCES parent{named}"
        yield f"CREATE TABLE parent (n int UNIQUE, id int, r {kind}, CONSTRAINT key {key})"
        yield f"CREATE TABLE child (n int PRIMARY KEY, id int, r {kind}, {reference} {options})"
        yield DEFINITIONS
        for _ in range(6):
            yield from (write() for _ in range(10))
            yield from ("BEGIN", write(), write(), "COMMIT", "TABLE parent", "TABLE child")
        yield f"ALTER TABLE child ADD {key}"
        yield f"ALTER TABLE child ADD UNIQUE ({rng.choice(['r', 'r, id', 'n, id, r'])} WITHOUT OVERLAPS)"
        yield "ALTER TABLE child DROP CONSTRAINT covered"
        yield from (write() for _ in range(3))
        validity = rng.choice(["", "NOT VALID", "ON DELETE CASCADE"])
        yield f"ALTER TABLE child ADD {reference} {validity}"
        # PostgreSQL 18 validates a period that only overlaps one of its parent, so such rows go first.
        parents = "SELECT range_agg(r) FROM parent WHERE id = child.id"
        yield f"DELETE FROM child WHERE r && ({parents}) AND NOT r <@ ({parents})"
        yield from ("ALTER TABLE child VALIDATE CONSTRAINT covered", DEFINITIONS, "DROP TABLE child, parent")
