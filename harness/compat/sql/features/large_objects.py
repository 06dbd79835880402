"""Large objects: reads and writes around the ends of pages, by descriptors and under savepoints."""

from collections.abc import Iterator
from random import Random

READ, WRITE = 0x40000, 0x20000
PAGE_BYTES = 2048


def length(rng: Random) -> int:
    return max(
        0,
        rng.randrange(4) * PAGE_BYTES
        + rng.choice([-1, 0, 1, rng.randrange(PAGE_BYTES)]),
    )


def call(rng: Random) -> str:
    oid, descriptor = rng.randint(1, 3), rng.randrange(3)
    data = f"rpad('', {length(rng)}, '{rng.randrange(10**6)}')::bytea"
    return rng.choice(
        [
            f"lo_put({oid}, {length(rng)}, {data})",
            f"md5(lo_get({oid}, {length(rng)}, {length(rng)}))",
            f"md5(loread({descriptor}, {length(rng)}))",
            f"lowrite({descriptor}, {data})",
            f"lo_lseek({descriptor}, {length(rng) - 1000}, {rng.randrange(3)})",
            f"lo_truncate({descriptor}, {length(rng)})",
            f"lo_open({oid}, {rng.choice([READ, WRITE])})",
            rng.choice(
                [
                    f"lo_close({descriptor})",
                    f"lo_unlink({oid}), lo_from_bytea({oid}, {data})",
                ]
            ),
        ]
    )


def statements(rng: Random) -> Iterator[str]:
    yield "SELECT lo_create(1), lo_create(2), lo_create(3)"
    for _ in range(8):
        yield f"BEGIN ISOLATION LEVEL {rng.choice(['READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE'])}"
        yield f"SELECT lo_open(1, {WRITE}), lo_open(2, {WRITE}), lo_open(1, {READ}); SAVEPOINT s"
        for _ in range(15):
            # The call stays in effect only if it succeeds and a new savepoint follows.
            yield f"SELECT {call(rng)}"
            yield from ["SAVEPOINT s", "ROLLBACK TO s"][rng.random() < 0.2 :]
        yield rng.choice(["COMMIT", "COMMIT", "ROLLBACK"])
        yield "SELECT oid, md5(lo_get(oid)) FROM pg_largeobject_metadata"
