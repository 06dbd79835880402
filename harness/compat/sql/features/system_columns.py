"""xmin and ctid as applications use them. Their values differ from PostgreSQL's, so none is shown."""

from collections.abc import Iterator
from random import Random

KEYS = "", ", PRIMARY KEY (id)", ", PRIMARY KEY (s)", ", PRIMARY KEY (big)", ", PRIMARY KEY (n, s)"


def statements(rng: Random) -> Iterator[str]:
    yield f"CREATE TABLE t (id int, s text, big int8, n int{rng.choice(KEYS)})"
    yield "INSERT INTO t SELECT g, md5(g::text), (g - 50)::int8 << 42, g % 7 FROM generate_series(1, 100) g"
    yield "CREATE TABLE seen AS SELECT id, xmin AS version FROM t"
    for _ in range(40):
        column = rng.choice(["ctid", "ctid::text::tid"])
        batch = f"SELECT {column} FROM t WHERE n = {rng.randrange(7)} ORDER BY id LIMIT {rng.randint(1, 3)}"
        token = f"id % 9 = {rng.randrange(9)} AND xmin = (SELECT version FROM seen WHERE seen.id = t.id)"
        where = rng.choice([f"ctid IN ({batch})", f"ctid = ANY (ARRAY({batch}))", f"ctid = ({batch})", token])
        update = f"UPDATE t SET n = {rng.choice(['n', '6 - n'])} WHERE {where} RETURNING id"
        yield rng.choice(
            [
                update,
                f"WITH u AS ({update}, xmin) UPDATE seen SET version = u.xmin FROM u WHERE u.id = seen.id",
                f"DELETE FROM t WHERE {where} RETURNING id",
                f"SELECT id FROM t JOIN ({batch}) b (place) ON t.ctid = place",
            ]
        )
        yield "SELECT id, n, t.xmin = version FROM t RIGHT JOIN seen USING (id)"
