"""Writes the references of commands, settings, metrics and system tables.

    python3 -m harness.reference BINARY           rewrites the pages
    python3 -m harness.reference BINARY --check   prints a diff and fails if a page is stale

Names, types and defaults come from the binary's help, a temporary node and the Rust sources. Descriptions
that the code does not carry come from descriptions.ini. Needs psql.
"""

import argparse
import configparser
import csv
import difflib
import os
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from harness import ROOT
from harness.nodes import Cluster

PAGES = ROOT / "docs/reference"
NOTICE = "<!-- Do not edit. Run `python3 -m harness.reference BINARY` to update this page. -->"
# The caller's terminal width, time zone and PG* variables must not reach the pages.
ENVIRONMENT = {"PATH": os.environ["PATH"], "ISOCHRONE_LOG": "error", "COLUMNS": "100"}
# The contexts of pg_settings in which a client can change a setting, each with its restriction.
SETTABLE = {
    "user": "",
    "superuser": "; superusers only",
    "backend": "; at login only",
    "superuser-backend": "; superusers only, at login",
}


def descriptions(section: str) -> dict[str, str]:
    parser = configparser.ConfigParser(interpolation=None)
    parser.read(PAGES / "descriptions.ini", encoding="utf-8")
    return dict(parser[section])


def describe(section: str, name: str) -> str:
    return descriptions(section).get(name) or sys.exit(f"descriptions.ini: [{section}] lacks {name}")


def reject_stale(section: str, names: Iterable[str]) -> None:
    if stale := sorted(descriptions(section).keys() - set(names)):
        sys.exit(f"descriptions.ini: [{section}] describes what does not exist: {stale}")


def wrap(text: str, indent: str = "") -> str:
    return textwrap.fill(text, 110, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)


def bullets(items: Iterable[str]) -> str:
    return "\n".join(wrap(f"- {item}", "  ") for item in items)


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in [header, ["---"] * len(header), *rows])


def run(*command: str, executable: Path | None = None) -> str:
    return subprocess.check_output(
        command,
        executable=executable,
        env=ENVIRONMENT,
        stdin=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        encoding="utf-8",
        timeout=60,
    )


def query(url: str, sql: str) -> list[list[str]]:
    return list(csv.reader(run("psql", "-Xt", "--csv", "-c", sql, url).splitlines()))


def command_help(binary: Path, *command: str) -> Iterator[str]:
    text = run(*command, "--help", executable=binary)
    yield f"## {' '.join(command)}"
    yield "\n".join(["```text", *(line.rstrip() for line in text.splitlines()), "```"])
    listing = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"(?m)^  (\S+)", listing):
        if name != "help":
            yield from command_help(binary, *command, name)


def commands(binary: Path) -> Iterator[str]:
    yield "## Environment variables"
    yield bullets(f"`{name.upper()}`: {text}" for name, text in descriptions("environment").items())
    yield from command_help(binary, "isochrone")


def shared_settings(rows: Iterable[Sequence[str]]) -> Iterator[str]:
    applied, limited, ignored, fixed = (list[str]() for _ in range(4))
    for name, value, context, meaning, limitation, values in rows:
        shown = f"`{value}`" if value else "empty"
        if context not in SETTABLE:
            fixed.append(f"`{name}` ({shown}): {meaning}")
            continue
        item = f"`{name}` (default {shown}; {values}{SETTABLE[context]}): {meaning}"
        if "no effect" in limitation:
            ignored.append(item)
        elif limitation:
            limited.append(f"{item} {limitation}")
        else:
            applied.append(item)
    for title, items in [
        ("Settings that take effect", applied),
        ("Settings with unsupported values", limited),
        ("Settings without effect", ignored),
        ("Read-only settings", fixed),
    ]:
        yield f"### {title}"
        yield wrap(describe("introductions", title.lower()))
        yield bullets(items)


def settings(url: str) -> Iterator[str]:
    rows = query(
        url,
        "SELECT name, current_setting(name), context, short_desc, extra_desc, CASE"
        " WHEN vartype = 'enum' THEN array_to_string(enumvals, ', ')"
        " WHEN min_val IS NULL THEN vartype"
        " ELSE concat(vartype, ', ', min_val, ' to ', max_val, ' (' || unit || ')') END"
        " FROM pg_settings ORDER BY lower(name)",
    )
    reject_stale("session", (row[0] for row in rows))
    own = descriptions("session")
    yield "## Session settings specific to Isochrone"
    yield bullets(f"`{name}` (default `{value}`): {own[name]}" for name, value, *_ in rows if name in own)

    cluster = query(url, "SHOW ALL CLUSTER SETTINGS")
    reject_stale("cluster", (row[0] for row in cluster))
    yield "## Cluster and zone settings"
    yield wrap(describe("introductions", "cluster settings"))
    yield bullets(f"`{name}` (default `{value}`): {describe('cluster', name)}" for name, value, _ in cluster)

    yield "## Session settings shared with PostgreSQL"
    yield wrap(describe("introductions", "shared settings"))
    yield from shared_settings(row for row in rows if row[0] not in own)


def system_tables(url: str) -> Iterator[str]:
    rows = query(
        url,
        "SELECT table_name, column_name, udt_name FROM information_schema.columns"
        " WHERE table_schema = 'isochrone' ORDER BY table_name, ordinal_position",
    )
    names = sorted({row[0] for row in rows})
    reject_stale("tables", names)
    for name in names:
        yield f"## isochrone.{name}"
        yield wrap(describe("tables", name))
        yield table(["Column", "Type"], ([f"`{column}`", kind] for of, column, kind in rows if of == name))


def metrics() -> Iterator[str]:
    """Reads the sources, because a node exports some metrics only after their first event."""
    use = re.compile(
        r'(counter|gauge|histogram)(!?)\(\s*(?:"(isochrone_\w+)"|([A-Z_]+))'  # the kind; a name or a constant
        r'(?:,\s*(?:[\w:]+,\s*)?"([^"]+)"(?!\s*=>))?'  # a unit and the help text, but not a label
    )
    kinds: dict[str, str] = {}
    helps: dict[str, str] = {}
    for path in sorted(ROOT.glob("crates/*/src/**/*.rs")):
        source = path.read_text(encoding="utf-8")
        constants = dict(re.findall(r'const (\w+): &str =\s*"(isochrone_\w+)"', source))
        for kind, is_macro, literal, constant, text in use.findall(source):
            if name := literal or constants.get(constant):
                kinds[name] = "summary" if kind == "histogram" and is_macro else kind
                if text:
                    helps[name] = f"{text[0].upper()}{text[1:].rstrip('.')}."
    reject_stale("metrics", kinds)
    helps |= descriptions("metrics")
    yield bullets(
        f"`{name}` ({kind}): {helps.get(name) or describe('metrics', name)}"
        for name, kind in sorted(kinds.items())
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--check", action="store_true")
    arguments = parser.parse_args()
    binary = arguments.binary.resolve()
    with Cluster(binary=binary, environment=ENVIRONMENT) as node:
        url = f"postgresql://root@{node.address('sql')}/isochrone?application_name=&sslmode=disable"
        pages = {
            "commands": list(commands(binary)),
            "settings": list(settings(url)),
            "metrics": list(metrics()),
            "system tables": list(system_tables(url)),
        }
    status = 0
    for title, blocks in pages.items():
        path = PAGES / f"{title.replace(' ', '-')}.md"
        opening = [f"# {title.capitalize()}", NOTICE, wrap(describe("introductions", title))]
        text = "\n\n".join(opening + blocks) + "\n"
        if not arguments.check:
            path.write_text(text, encoding="utf-8")
        elif (stored := path.read_text(encoding="utf-8")) != text:
            print(f"{path} is stale; run python3 -m harness.reference {binary}")
            print(*difflib.unified_diff(stored.splitlines(), text.splitlines(), lineterm=""), sep="\n")
            status = 1
    return status


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(f"{error}\n{error.stderr}")
