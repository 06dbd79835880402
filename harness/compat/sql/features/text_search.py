"""Text search: the parser, both types, matches, ranks, headlines, configurations and indexes."""

from collections.abc import Iterator
from random import Random

LEXEMES = "a", "ab", "abc", "b", "c", "é"
WORDS = "cat Cats running dog the a of élan foxes jump well-known cat-dog 42 <i> x.org/cat quickly sea, end."
PIECES = (
    "a Bc org e é 1 23 . . - - _ / / @ : :// ~ .. + & ; # x < > </ <!-- --> <style> </style> ' \" \u0301 ²"
)
QUERY_PIECES = "cat the or OR dog-s a 1 : * A , ' \" \\ ! & | ( ) <-> <2> < -"
OPERATORS = "&", "|", "<->", "<->", "<0>", "<2>"


def quoted(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def noise(rng: Random, pieces: str, most: int) -> str:
    return quoted("".join(rng.choices([*pieces.split(), " ", " "], k=rng.randint(0, most))))


def document(rng: Random, most: int) -> str:
    return quoted(" ".join(rng.choices(WORDS.split(), k=rng.randint(0, most))))


def vector(rng: Random) -> str:
    def entry() -> str:
        count = rng.choice([0, 1, 1, 1, 2, 2, 3])
        positions = ",".join(f"{rng.randint(1, 8)}{rng.choice('ABCDD')}" for _ in range(count))
        return f"{rng.choice(LEXEMES)}:{positions}".rstrip(":")

    return quoted(" ".join(entry() for _ in range(rng.randrange(7)))) + "::tsvector"


def expression(rng: Random, terms: list[str], depth: int = 3) -> str:
    if not depth:
        return rng.choice(terms)
    x, y = expression(rng, terms, depth - 1), expression(rng, terms, depth - 1)
    both = f"{x} {rng.choice(OPERATORS)} {y}"
    return rng.choice([x, x, f"!{x}", both, f"({both})", f"({both})"])


def query(rng: Random, marks: tuple[str, ...] = ("",), depth: int = 3) -> str:
    """A lexeme has the same mark throughout. Otherwise ts_rank would depend on PostgreSQL's unstable sort."""
    return quoted(expression(rng, [lexeme + rng.choice(marks) for lexeme in LEXEMES], depth)) + "::tsquery"


def of_values(rng: Random) -> Iterator[str]:
    q, v, scale = query(rng, ("", "", "", ":*", ":AB", ":*D")), vector(rng), rng.randrange(64)
    yield f"SELECT id, v FROM t WHERE v @@ {q}"
    yield f"SELECT v, ts_rank(v, {q}, {scale}), ts_rank_cd('{{.3,-1,0.5,.9}}', v, {q}, {scale}) FROM t"
    yield f"SELECT {q}, querytree({q}), numnode({q}), tsquerysend({q}), tsvectorsend({v}), !! {q}"
    yield f"SELECT v || {v}, setweight(v, 'B', '{{a,c}}'), ts_filter(v, '{{a,d}}'), ts_delete(v, 'b') FROM t"
    part, other = query(rng, depth=1), rng.choice([query(rng, depth=2), "''"])
    yield f"SELECT q, ts_rewrite(q, {part}, {other}), q @> {part}, q <-> {other} FROM t"
    yield f"SELECT {noise(rng, QUERY_PIECES, 5)}::{rng.choice(['tsvector', 'tsquery'])}"


def of_texts(rng: Random) -> Iterator[str]:
    texts = ", ".join(f"({noise(rng, PIECES, 14)})" for _ in range(30))
    yield f"SELECT s, ARRAY(SELECT p::text FROM ts_parse('default', s) p) FROM (VALUES {texts}) v (s)"
    texts = ", ".join(f"({noise(rng, QUERY_PIECES, 12)})" for _ in range(15))
    yield f"SELECT s, websearch_to_tsquery(s), phraseto_tsquery('own', s) FROM (VALUES {texts}) v (s)"
    terms = ["cat", "ca:*", "dog", "the", "elan", "run", "fox", "well-known"]
    q = f"to_tsquery('own', {quoted(expression(rng, terms, rng.randint(1, 3)))})"
    yield f"SELECT {q}"
    yield f"SELECT id FROM t WHERE to_tsvector('own', body) @@ {q}"
    least = rng.randint(1, 8)
    options = f"MinWords={least}, MaxWords={least + rng.randint(1, 6)}, ShortWord={rng.randrange(5)}"
    options += f", MaxFragments={rng.choice([0, 0, 1, 3])}, HighlightAll={rng.random() < 0.1}"
    yield f"SELECT body, ts_headline('own', body, {q}, '{options}') FROM t"
    change = f"body = {document(rng, 40)}, v = {vector(rng)}"
    yield f"UPDATE t SET {change} WHERE id = {rng.randint(1, 40)} RETURNING words"


def statements(rng: Random) -> Iterator[str]:
    yield "CREATE EXTENSION unaccent; CREATE TEXT SEARCH CONFIGURATION own (COPY = english)"
    yield "ALTER TEXT SEARCH CONFIGURATION own ALTER MAPPING FOR word WITH unaccent, french_stem"
    words = "words tsvector GENERATED ALWAYS AS (to_tsvector('own', body)) STORED"
    yield f"CREATE TABLE t (id serial PRIMARY KEY, v tsvector, q tsquery, body text, {words})"
    yield "ALTER TABLE t SPLIT AT VALUES (20)"
    rows = (f"({vector(rng)}, {query(rng)}, {document(rng, 40)})" for _ in range(40))
    yield f"INSERT INTO t (v, q, body) VALUES {', '.join(rows)}"
    yield "CREATE INDEX ON t USING gin (v); CREATE INDEX ON t USING gin (to_tsvector('own', body))"
    yield f"SET enable_seqscan = {rng.random() < 0.5}"
    yield "SELECT v FROM t ORDER BY v -- ordered"
    yield "SELECT q FROM t ORDER BY q -- ordered"
    yield "SELECT * FROM ts_stat('SELECT v FROM t', 'ad') -- ordered"
    for _ in range(15):
        yield from of_values(rng)
        yield from of_texts(rng)
