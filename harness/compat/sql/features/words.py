"""Edit distances, phonetic codes and password hashes."""

import string
from collections.abc import Iterator
from random import Random

ONSETS = [
    *string.ascii_letters,
    "ch",
    "sch",
    "schw",
    "chr",
    "gn",
    "kn",
    "ph",
    "sh",
    "th",
    "wh",
    "wr",
    "sc",
    "",
]
NUCLEI = [*"aeiouy", "ia", "io", "ou", "ae", "é"]
CODAS = ["", "", "", "ck", "dg", "gh", "gn", "ll", "mb", "n", "r", "s", "tch", "x", "z"]
DIGITS = string.ascii_letters + string.digits + "./"


def word(rng: Random) -> str:
    return "".join(rng.choice(part) for part in [ONSETS, NUCLEI, CODAS] * rng.randrange(4))


def statements(rng: Random) -> Iterator[str]:
    yield "CREATE EXTENSION fuzzystrmatch; CREATE EXTENSION pgcrypto"
    for _ in range(100):
        x, y = f"'{word(rng)}'", f"'{word(rng)}'"
        costs = ", ".join(rng.choices("123", k=3))
        yield f"SELECT levenshtein({x}, {y}, {costs}), least(5, levenshtein_less_equal({x}, {y}, 4))"
        yield f"SELECT soundex({x}), difference({x}, {y}), metaphone({x}, {rng.randrange(12)})"
        yield f"SELECT dmetaphone({x}), dmetaphone_alt({x})"
    for prefix in "$2a$04$", "$2a$03$", "$2b$04$", "$1$", "_J9..", "", "!":
        salt = prefix + "".join(rng.choices(DIGITS, k=rng.choice([0, 4, 22, 22, 53])))
        yield f"SELECT crypt('{word(rng) * rng.choice([1, 20])}', '{salt}')"
    for algorithm in "bf", "md5", "xdes", "DES", "other":
        salt = f"gen_salt('{algorithm}', {rng.choice([0, 0, 3, 4])})"
        yield f"SELECT length(h), crypt('a', h) = h, crypt('b', h) = h FROM crypt('a', {salt}) h"
