#!/usr/bin/env python3
"""Scores the *.test files of SQLite's sqllogictest in a directory, as the engine `postgresql`.

PostgreSQL gets every statement, and the queries that Isochrone fails. What only Isochrone fails is printed.
"""
import argparse, decimal, hashlib, pathlib, re, sys

from servers import Client, isochrone, postgres


def records(path):
    """Yields the words of the first line, the SQL and the expected lines."""
    for block in re.split(r"\n\n+", path.read_text()):
        lines, skip = [line for line in block.splitlines() if line and line[0] != "#"], False
        while lines and lines[0].startswith(("skipif", "onlyif")):
            condition, engine, *_ = lines.pop(0).split()
            skip |= (condition == "skipif") == (engine == "postgresql")
        if skip or not lines:
            continue
        if lines[0] == "halt":
            return
        if lines[0].startswith(("statement", "query")):
            end = lines.index("----") if "----" in lines else len(lines)
            yield lines[0].split(), "\n".join(lines[1:end]), lines[end + 1:]


def shown(value, kind):
    if value is None:
        return "NULL"
    if kind == "T":
        return re.sub(rb"[^ -~]", b"@", value).decode() or "(empty)"
    try:
        number = decimal.Decimal(value.decode())
    except decimal.InvalidOperation:
        number = int(value == b"t")
    return str(int(number)) if kind == "I" else f"{float(number):.3f}"


def passes(answer, head, expected):
    if head[0] == "statement":
        return answer.state != "lost" and (answer.state is None) == (head[1] == "ok")
    rows = [[*map(shown, row, head[1])] for row in answer.rows]
    values = [value for row in (sorted(rows) if "rowsort" in head else rows) for value in row]
    if "valuesort" in head:
        values.sort()
    digest = hashlib.md5("".join(value + "\n" for value in values).encode()).hexdigest()
    return answer.state is None and expected in (values, [f"{len(values)} values hashing to {digest}"])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=pathlib.Path)
    paths = sorted(parser.parse_args().directory.rglob("*.test"))
    passed = total = behind = 0
    with postgres() as pg, isochrone() as iso:
        theirs, ours = Client(pg), Client(iso)
        for number, path in enumerate(paths):
            for client in theirs, ours:
                client.ask(f"CREATE SCHEMA s{number}; SET search_path = s{number}")
            for head, sql, expected in records(path):
                answer = ours.ask(sql)
                good = passes(answer, head, expected)
                passed, total = passed + good, total + 1
                if (head[0] == "statement" or not good) and passes(theirs.ask(sql), head, expected) and not good:
                    behind += 1
                    print(f"{path.name}: {sql}\n    {answer.message or answer.rows[:3]}", flush=True)
    print(f"sqllogictest: {passed} of {total} records; PostgreSQL passes {behind} of the others")
    return behind > 0


if __name__ == "__main__":
    sys.exit(main())
