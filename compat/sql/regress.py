#!/usr/bin/env python3
"""Scores PostgreSQL's regression files, statement by statement, against a live PostgreSQL of their version, 15 or 18.

A statement passes if both servers give the same SQLSTATE, or the same tag, column names and rows (in the same order if it
ends with an ORDER BY). A statement that fails because an earlier one did counts as failed. EXPLAIN runs but is not
counted, since plans differ. psql's own commands are left out.
"""
import argparse, json, os, re, subprocess, time

from servers import Client, difference, isochrone, postgres
from harness.postgres import installed_version

# The files about SQL itself: not those about storage, access methods, replication, administration or extensibility.
CORE = """aggregates alter_table arrays bit boolean case char comments constraints copy2 create_index create_table
create_table_like create_view date delete domain drop_if_exists enum errors expressions fast_default float4 float8
foreign_key functional_deps generated groupingsets horology identity inet insert insert_conflict int2 int4 int8 interval
join json jsonb limit matview merge name namespace numeric numerology plpgsql portals prepare rangefuncs rangetypes regex
returning rowtypes select select_distinct select_distinct_on select_having select_implicit select_into sequence strings
subselect temp text time timestamp timestamptz timetz transactions triggers truncate tsrf union updatable_views update
uuid varchar window with""".split()
# The files about SQL that 16 to 18 added. They have also split `generated` in two.
NEWER = "generated_virtual sqljson sqljson_jsontable sqljson_queryfuncs without_overlaps".split()
DEBIAN_RELEASES = {15: "bookworm", 18: "forky"}

TOKEN = re.compile(r"""--[^\n]*|/\*.*?\*/|[eE]'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|(\$(?:[A-Za-z_]\w*)?\$).*?\1|\\;|\\[^\n]*"""
                   r"""|::|:'\w+'|:?\w[\w$]*|\s+|.""", re.S)


def default_files(version):
    half = sorted(CORE)[::2]
    return half if version == 15 else ["generated_stored" if name == "generated" else name for name in half] + NEWER


def fetch(version):
    script = os.path.join(os.path.dirname(__file__), "../debian_source.sh")
    return subprocess.check_output([script, DEBIAN_RELEASES[version], f"postgresql-{version}"], text=True).strip() + "/src/test/regress"


def statements(directory, name):
    """Cuts a file as psql does. Yields the text, its words outside brackets, and the input of COPY."""
    text = open(f"{directory}/sql/{name}.sql", errors="surrogateescape").read()
    variables, sql, outer, depth, at = {"abs_srcdir": directory}, "", [], 0, 0
    while match := TOKEN.match(text, at):
        token, at = match[0], match.end()
        if token.startswith("\\set "):
            _, variable, *parts = re.findall(r"'[^']*'|\S+", token)
            variables[variable] = "".join(variables.get(p[1:], "") if p[0] == ":" else p.strip("'") for p in parts)
        elif token == ";" and depth <= 0 and ("atomic" not in outer or outer[-1] == "end") or re.match(r"\\g(set|x|exec)?\b", token):
            sql, copy = sql.strip(), b""
            if re.match(r"copy\b.*from\s+stdin", sql, re.I | re.S):
                if lines := re.compile(r".*\n((?:(?!copy ).*\n)*?)\\\.\n", re.I).match(text, at):
                    copy, at = lines[1].encode(), lines.end()
            elif file := re.search(f"'({re.escape(directory)}/data/.*?)'", sql):
                sql, copy = sql.replace(file[0], "STDIN"), open(file[1], "rb").read()
            if sql:
                yield sql, outer, copy
            sql, outer, depth = "", [], 0
        elif token == "\\;":
            sql += ";"
        elif token[0] == ":" and (variable := token.strip(":'")) in variables:
            sql += token[1:].replace(variable, variables[variable])
        elif not token.startswith(("\\", "--")):
            depth += (token == "(") - (token == ")")
            sql += token
            if depth == 0 and token.isalpha():
                outer.append(token.lower())


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="*", help="default: the odd half of the core list, and for 18 its new files")
    parser.add_argument("--source", help="src/test/regress of that PostgreSQL; fetched from Debian if not given")
    parser.add_argument("--failures", default=os.devnull, help="a file for the failures, as lines of JSON")
    args = parser.parse_args()
    passed = total = 0
    version = installed_version()
    with postgres() as pg, isochrone() as iso, open(args.failures, "w") as failures:
        directory = os.path.abspath(args.source or fetch(version))
        for name in ["test_setup", *(args.files or default_files(version))]:
            clients, same, began = [Client(port, zone="America/Los_Angeles") for port in (pg, iso)], [], time.time()
            clients[0].ask("SET statement_timeout = '28s'")  # One query of `aggregates` takes PostgreSQL seconds.
            for sql, outer, copy in statements(directory, name):
                want, got = (c.ask(sql, copy) for c in clients)
                if name != "test_setup" and outer[:1] != ["explain"]:
                    why = difference(want, got, "order" in outer)
                    same.append(not why)
                    if why:
                        print(json.dumps({"file": name, "sql": sql, "why": why}), file=failures, flush=True)
            for c in clients:
                c.close()
            if same:
                print(f"{name}: {sum(same)} of {len(same)}, {time.time() - began:.0f} s", flush=True)
            passed, total = passed + sum(same), total + len(same)
    print(f"regression files: {passed} of {total} statements ({100 * passed / total:.1f} %)")


if __name__ == "__main__":
    main()
