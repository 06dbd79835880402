"""Whether a text is valid for a type, by pg_input_is_valid and pg_input_error_info."""

from collections.abc import Iterator
from random import Random

INPUTS = {
    "smallint": ["12", "32768", "0x7fff", "-0b11", "1_0"],
    "int": ["-7", "2147483648", "0o17", "1__0", " 5 "],
    "bigint": ["9223372036854775807", "0xFFFFFFFFFFFFFFFF"],
    "numeric(4, 1)": ["1.25", "1234.5", "NaN", "Infinity", "0x1F", "1_0.0_1"],
    "float8": ["1e10", "1e999", "-inf"],
    "boolean": ["yes", "of", "o"],
    "varchar(3)": ["abc", "abcd", "abc  "],
    "bit(2)": ["10", "101", "12"],
    "bytea": ["\\x0a", "\\x0", "\\9"],
    "date": ["2024-02-29", "2023-02-29", "epoch"],
    "time": ["23:59", "25:00"],
    "timestamptz": ["2024-01-01 10:00+02", "2024-01-01 10:00 Nowhere/Land"],
    "interval": ["1 day", "infinity", "-infinity", "1 fortnight", "P1Y2M"],
    "uuid": ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "a0eebc99"],
    "jsonb": ['{"a": 1}', "[1,]"],
    "jsonpath": ["$.a", "$.["],
    "inet": ["10.0.0.1/8", "10.0.0.256"],
    "int[]": ["{1,2}", "{1,x}", "{{1},{2,3}}"],
    "int4range": ["[1,5)", "[5,1)", "[1,x)"],
    "mood": ["low", "LOW"],
    "positive": ["1", "0"],
    "pair": ["(1,a)", "(x,a)", "(1)"],
    "regclass": ["pg_class", "nothing"],
}


def statements(rng: Random) -> Iterator[str]:
    yield "CREATE TYPE mood AS ENUM ('low', 'high')"
    yield "CREATE TYPE pair AS (n int, s text)"
    yield "CREATE DOMAIN positive AS int CHECK (VALUE > 0)"
    for _ in range(150):
        kind = rng.choice(list(INPUTS))
        text = rng.choice(INPUTS[kind] * 4 + ["", "x", "1"])
        yield rng.choice(
            [f"SELECT pg_input_is_valid('{text}', '{kind}')"] * 3
            + [
                f"SELECT sql_error_code, message IS NULL FROM pg_input_error_info('{text}', '{kind}')",
                f"SELECT v, pg_input_is_valid(v, '{kind}') FROM unnest(ARRAY['{text}', '1', NULL]) v",
            ]
        )
    yield "SELECT pg_input_is_valid('1', 'no_such_type')"
