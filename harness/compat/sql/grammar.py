"""Compares the parser with PostgreSQL 15's, over all statements of its regression files.

Fails if a statement that PostgreSQL parses is a syntax error here, needs the lenient mode, or changes when it
is printed and parsed again. Counts the syntax errors of PostgreSQL that are accepted here or have another
position. No statement is run. Build the parser's side first:

    cargo build -p isochrone-syntax --example verdicts
"""

import argparse
import collections
import json
import os
import random
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from psycopg import pq

from compat.sql import servers

# regress.py is a script outside the package, and imports its neighbour by the bare name.
sys.modules["servers"] = servers
from compat.sql.regress import TOKEN, fetch, statements

SYNTAX_ERROR = "42601"
FAULTS = ["refused", "lenient only", "misprinted"]
AGREEMENTS = ["both parse", "same error"]
MARK = "\N{BLACK RIGHT-POINTING SMALL TRIANGLE}"


class Verdict(NamedTuple):
    state: str
    position: int
    message: str


def theirs(texts: list[str]) -> Iterator[Verdict]:
    """In a failed transaction PostgreSQL parses a whole script, and then refuses its first statement."""
    prefix = "SELECT;"
    with servers.postgres(options="-c log_min_messages=fatal") as port:
        options = "-c client_min_messages=error"
        address = f"host=127.0.0.1 port={port} user=root dbname=postgres options='{options}'"
        connection = pq.PGconn.connect(address.encode())
        connection.exec_(b"BEGIN; SELECT 1 / 0")
        for text in texts:
            result = connection.exec_((prefix + text).encode(errors="replace"))
            state, at, message = ((result.error_field(ord(f)) or b"").decode(errors="replace") for f in "CPM")
            yield Verdict("ok" if state == "25P02" else state, int(at) - len(prefix) if at else 0, message)


def ours(texts: list[str], binary: str) -> Iterator[Verdict]:
    scripts = "".join(text + "\0" for text in texts).encode(errors="replace")
    for line in subprocess.check_output([binary], input=scripts).splitlines():
        state, position, message = line.decode().split("\t")
        yield Verdict(state, int(position), message)


def outcome(want: Verdict, got: Verdict) -> str:
    if got.state == "misprinted":
        return got.state
    if got.state == "unbuilt":
        return "both parse" if want.state == "ok" else "refused as not built"
    if want.state == "ok":
        if got.state == SYNTAX_ERROR and got.message.startswith(("syntax error", "unterminated", "trailing")):
            return "refused"
        # PostgreSQL makes some checks only when it analyses a statement, such as that for repeated options.
        return {"ok": "both parse", "lenient": "lenient only"}.get(got.state, "checked earlier here")
    if want.state != SYNTAX_ERROR:
        return "same error" if got.state == want.state else "checked later here"
    if got.state != SYNTAX_ERROR:
        return {"ok": "accepted", "lenient": "accepted leniently"}.get(got.state, "other error")
    return "same error" if want.position in (0, got.position) else "other position"


def mutations(texts: list[str], count: int, seed: int) -> Iterator[str]:
    """Statements in which one token is removed, replaced or added."""
    chance = random.Random(seed)
    split = [[m[0] for m in TOKEN.finditer(text)] for text in texts if len(text) < 300]
    words = sorted({token.lower() for tokens in split for token in tokens if token.isupper()})
    for _ in range(count):
        tokens = list(chance.choice(split))
        at = chance.choice([n for n, token in enumerate(tokens) if not token.isspace()])
        other = chance.choice(chance.choice([words, words, tokens, chance.choice(split)]))
        tokens[at] = chance.choice([" ", f" {other} ", f" {other} ", f" {other} {tokens[at]}"])
        yield "".join(tokens).strip()


def record(file: Path) -> None:
    """Marks the position of PostgreSQL's syntax error in each line that is no comment."""
    lines = file.read_text().replace(MARK, "").splitlines()
    for n, (state, at, _) in enumerate(list(theirs(lines))):
        if lines[n] and not lines[n].startswith("--"):
            if state != SYNTAX_ERROR or not at:
                sys.exit(f"PostgreSQL has no syntax error with a position in: {lines[n]}")
            lines[n] = lines[n][: at - 1] + MARK + lines[n][at - 1 :]
    file.write_text("\n".join(lines) + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--source", help="src/test/regress of PostgreSQL 15; default: fetched from Debian")
    parser.add_argument("--binary", default="target/debug/examples/verdicts")
    parser.add_argument("--differences", default=os.devnull, help="a file for them, as lines of JSON")
    parser.add_argument("--mutations", type=int, help="compare so many mutated statements instead")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--record", type=Path, help="only record the positions in a file of syntax errors")
    args = parser.parse_args()
    if args.record:
        record(args.record)
        return
    directory = os.path.abspath(args.source or fetch(15))
    files = sorted(Path(directory, "sql").glob("*.sql"))
    texts = [sql for file in files for sql, _, _ in statements(directory, file.stem)]
    if args.mutations:
        texts = list(mutations(texts, args.mutations, args.seed))
    counts = collections.Counter(dict.fromkeys(AGREEMENTS + FAULTS, 0))
    with open(args.differences, "w") as differences:
        for text, want, got in zip(texts, list(theirs(texts)), ours(texts, args.binary), strict=True):
            counts[kind := outcome(want, got)] += 1
            if kind not in AGREEMENTS:
                print(json.dumps({"kind": kind, "sql": text, "want": want, "got": got}), file=differences)
    print(f"{len(texts)} statements: " + ", ".join(f"{count} {kind}" for kind, count in counts.items()))
    sys.exit(not texts or any(counts[kind] for kind in FAULTS))


if __name__ == "__main__":
    main()
