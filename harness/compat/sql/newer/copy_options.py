"""COPY FROM with ON_ERROR, REJECT_LIMIT, LOG_VERBOSITY and DEFAULT, over lines of which some are wrong."""

from collections.abc import Iterator
from random import Random

# Each column with good inputs and with bad ones.
FIELDS = {
    "n": (["1", "-5", "0x1F", "1_000"], ["x", "1.5", "99999999999"]),
    "s": (["a", "abc"], ["abcd"]),
    "d": (["2024-02-29", "infinity"], ["2023-02-29", "soon"]),
    "j": (["[1]", "{}"], ["{", "[1"]),
    "r": (["{1}", "{}"], ["{a}", "1"]),
    "p": (["1", "7"], ["0", "z"]),
}
# Isochrone parses rows in batches before it checks them, so it may report a later line's error first.
FIELDS_THAT_STOP = FIELDS | {"p": (["1", "7"], ["z"])}


def copy(rng: Random) -> tuple[str, str]:
    columns, is_csv = rng.sample(list(FIELDS), rng.randint(1, 4)), rng.random() < 0.5
    options, fields = ["FORMAT csv"] * is_csv, ["" if is_csv else "\\N"]
    if rng.random() < 0.8:
        options += ["ON_ERROR ignore"]
        options += rng.choice([[], [f"REJECT_LIMIT {rng.randint(1, 4)}"]])
        options += rng.choice([[], [f"LOG_VERBOSITY {rng.choice(['default', 'verbose', 'silent'])}"]])
    else:
        options += [rng.choice(["ON_ERROR stop"] * 4 + ["REJECT_LIMIT 1", "ON_ERROR other", "NULL 'D'"])]
    if rng.random() < 0.5:
        options += ["DEFAULT 'D'"]
        fields += ["D", "D", '"D"']
    if is_csv and rng.random() < 0.2:
        options += [rng.choice(["FORCE_NULL *", "FORCE_NOT_NULL *"])]
    lines, drawn = [], FIELDS if "ON_ERROR ignore" in options else FIELDS_THAT_STOP
    for number in range(rng.randint(1, 8)):
        line = [
            rng.choice(drawn[c][1] if rng.random() < 0.1 else drawn[c][0] * 3 + fields) for c in columns
        ]
        line += ["extra"] * (rng.random() < 0.005)
        lines.append(("," if is_csv else "\t").join([str(number), *line]) + "\n")
    rng.shuffle(options)
    where = rng.choice(["", "", " WHERE id <> 1"])
    return f"COPY t (id, {', '.join(columns)}) FROM STDIN ({', '.join(options)}){where}", "".join(lines)


def statements(rng: Random) -> Iterator[str | tuple[str, str]]:
    yield "CREATE DOMAIN positive AS int CHECK (VALUE > 0)"
    columns = "n int DEFAULT 42, s varchar(3) DEFAULT 'def', j jsonb DEFAULT '0', p positive DEFAULT 1"
    columns += ", d date DEFAULT 'epoch', r int[] DEFAULT '{0}'"
    yield f"CREATE TABLE t (id int PRIMARY KEY, {columns})"
    for _ in range(80):
        yield copy(rng)
        yield "DELETE FROM t RETURNING *"
