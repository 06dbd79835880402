"""cube, earthdistance, intarray and the distances of btree_gist, with their indexes."""

from collections.abc import Iterator
from random import Random

SCALARS = {
    "int2": ["-32768", "0", "7"],
    "int8": ["-3", "0", "9223372036854775807"],
    "float4": ["-1.5", "3e38", "-3e38"],
    "oid": ["1", "4294967295"],
    "money": ["-1.25", "10"],
    "date": ["2020-02-28", "2021-03-01", "infinity"],
    "time": ["00:00", "13:30:01.5"],
    "timestamptz": ["2020-02-28 12:00", "2021-03-01", "-infinity"],
    "interval": ["1 mon", "-3 days 2 hours", "0"],
}


def numbers(rng: Random, count: int) -> str:
    return ",".join(str(rng.randint(-3, 5)) for _ in range(count))


def cube(rng: Random) -> str:
    dimensions = rng.choice([0, 1, 2, 2, 2, 3])
    x, y = numbers(rng, dimensions), numbers(rng, dimensions)
    text = rng.choice([f"({x})", f"({x}),({y})", f" [ ({x}) , ({y}) ] ", x or "()"])
    return f"'{text}'::cube"


def integers(rng: Random) -> str:
    return f"'{{{numbers(rng, rng.randrange(6))}}}'::int[]"


def of_cubes(rng: Random) -> list[str]:
    x, y, n = cube(rng), cube(rng), rng.randint(-2, 5)
    return [
        ", ".join(f"{x} {symbol} {y}" for symbol in ["=", "<>", "&&", "@>", "<@", "<->", "<#>", "<=>"]),
        f"cube_union({x}, {y}), cube_inter({x}, {y}), cube_size({x}), cube_dim({x}), cube_is_point({x})",
        f"cube_enlarge({x}, {numbers(rng, 2)}), cube_ll_coord({x}, {n}), cube_ur_coord({x}, {n})",
        f"cube({x}, {n}), cube({x}, {numbers(rng, 2)}), cube({numbers(rng, 2)}), cube({n})",
        f"{x} {rng.choice(['->', '~>'])} {n}",
        f"cube_subset({x}, array[{n}, 1])",
        f"cube({integers(rng)}, {integers(rng)})",
        f"'{''.join(rng.choices('(())[],,1 ', k=rng.randrange(7)))}'::cube",
        f"id FROM t WHERE c {rng.choice(['=', '&&', '@>', '<@'])} {x}",
    ]


def of_places(rng: Random) -> list[str]:
    x, y = (f"{rng.randint(-90, 90)}, {rng.randint(-180, 180)}" for _ in range(2))
    here, there, metres = f"ll_to_earth({x})", f"ll_to_earth({y})", rng.choice([-1, 1e3, 5e6, 3e7])
    return [
        f"{here}, latitude({here}), longitude({here}), earth_distance({here}, {there})",
        f"earth_box({here}, {metres}), sec_to_gc({metres}), point({x}) <@> point({y})",
    ]


def of_integers(rng: Random) -> list[str]:
    x, y, n = integers(rng), integers(rng), rng.randint(-3, 5)
    return [
        f"{x} + {y}, {x} - {y}, {x} | {y}, {x} & {y}, {x} + {n}, {x} - {n}, {x} | {n}, {x} # {n}, # {x}",
        f"sort({x}), sort({x}, 'DESC'), uniq({x}), subarray({x}, {n}), subarray({x}, {numbers(rng, 2)})",
        f"id FROM t WHERE a {rng.choice(['=', '&&', '@>', '<@'])} {x}",
    ]


def of_scalars(rng: Random) -> list[str]:
    pairs = [" <-> ".join(f"'{x}'::{name}" for x in rng.choices(xs, k=2)) for name, xs in SCALARS.items()]
    # The largest interval is `infinity`, as from PostgreSQL 17 on.
    pairs = [f"least({pair}, '1000 years')" if "timestamp" in pair else pair for pair in pairs]
    # PostgreSQL's minor releases disagree about NaN, and about two equal infinities.
    return [*pairs, "'Infinity'::float4 <-> '-Infinity'::float4, '-1.5'::float4 <-> 'Infinity'::float4"]


def statements(rng: Random) -> Iterator[str]:
    for extension in "earthdistance", "intarray", "btree_gist":
        yield f"CREATE EXTENSION {extension} CASCADE"
    yield "CREATE TABLE t (id int PRIMARY KEY, c cube, a int[])"
    yield "CREATE INDEX ON t USING gist (c)"
    key = rng.choice(["gist (a)", "gist (a gist__intbig_ops)", "gin (a gin__int_ops)"])
    yield f"CREATE INDEX ON t USING {key}"
    yield "INSERT INTO t VALUES " + ", ".join(f"({n}, {cube(rng)}, {integers(rng)})" for n in range(40))
    yield "SELECT count(*) FROM t GROUP BY c"
    yield "SET enable_seqscan = off"
    for kind in rng.choices([of_cubes, of_places, of_integers, of_scalars], [5, 1, 3, 1], k=250):
        yield f"SELECT {rng.choice(kind(rng))}"
