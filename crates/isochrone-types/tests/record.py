"""Asks PostgreSQL each question of a recorded file again, and writes its answers into the file.

    python3 record.py golden_pg18.txt psql -h /tmp postgres

The database must have the locale C.UTF-8, and the server ICU. To add a question, add a line without an
answer. What follows `~` is kept. `golden.rs` describes the kinds of lines.
"""
import subprocess
import sys
from pathlib import Path

PRELUDE = """
SET TimeZone = 'UTC';
CREATE COLLATION pg_temp.loose (provider = icu, deterministic = false, locale = 'und-u-ks-level1-ka-shifted');
CREATE FUNCTION pg_temp.answer(query text, OUT answer text) LANGUAGE plpgsql AS $$ BEGIN
  EXECUTE format('SELECT string_agg(CASE num_nulls(v) WHEN 0 THEN concat(v) ELSE %L END, %L)
    FROM (SELECT %s OFFSET 0) t(v)', '<NULL>', '|', query) INTO answer;
  answer := '=' || replace(coalesce(answer, ''), E'\\n', '\\n');
EXCEPTION WHEN OTHERS THEN answer := '!' || SQLSTATE;
END $$;
"""


def quoted(text):
    return "NULL" if text == "<NULL>" else "'" + text.replace("'", "''") + "'"


def expression(kind, name, *rest):
    pairs = zip(rest[::2], rest[1::2])
    args = [quoted(value) + ("" if ty == "unknown" else "::" + ty) for ty, value in pairs]
    if kind in "ln":
        name, _, collation = name.partition(" ")
        args[0] += " COLLATE " + (f'"{collation}"' if collation else "pg_temp.loose")
    if kind in "ap":
        width = 1 + (kind == "p")
        rows = ", ".join("(" + ", ".join(args[at:at + width]) + ")" for at in range(0, len(args), width))
        columns = ", ".join("xy"[:width])
        return f"{name}({columns}) FROM (VALUES {rows}) t({columns})"
    if kind in "ic":
        return f"({args[0]})::{name}"
    if kind == "x":
        return f"pg_catalog.extract({quoted(name)}, {args[0]})"
    if not name[0].isalpha():
        return " ".join([f"({arg})" for arg in args[:-1]] + [name, f"({args[-1]})"])
    return f"pg_catalog.{name}({', '.join(args)})"


def statement(line):
    fields = line.split("\t=>\t")[0].split("\t")
    if line.startswith("#"):
        return "SELECT '';"
    if fields[0] == "set":
        return f"SET {fields[1]} = {quoted(fields[2])}; SELECT '';"
    return f"SELECT pg_temp.answer({quoted(expression(*fields))});"


def main(path, *psql):
    lines = Path(path).read_text(encoding="utf-8").split("\n")[:-1]
    script = PRELUDE + "\n".join(map(statement, lines))
    done = subprocess.run([*psql, "-XAtq", "-vON_ERROR_STOP=1"], input=script, stdout=subprocess.PIPE,
                          encoding="utf-8", check=True)
    with open(path, "w", encoding="utf-8") as out:
        for line, answer in zip(lines, done.stdout.split("\n")[:-1], strict=True):
            ours = "".join(line.partition("\t~\t")[1:])
            print(line.split("\t=>\t")[0] + "\t=>\t" + answer + ours if answer else line, file=out)


main(*sys.argv[1:])
