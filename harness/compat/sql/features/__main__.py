"""Runs random statements of single features on Isochrone and on a live PostgreSQL, and compares the answers.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.sql.features [--seeds 100] [--nodes 3] [FEATURE..]

A feature is a file in this folder. Its function `statements(rng)` yields a few hundred statements for an empty
database. SQLSTATEs, tags, column names and rows must agree; where several constraints are violated, either may
be named. Rows are compared in order if the statement ends with `-- ordered`. A statement with SPLIT AT goes to
Isochrone alone. A file that sets EXTENSION is skipped, visibly, if that PostgreSQL lacks the extension.
If it has a function `canonical(value)`, values are compared by their results.
"""

import argparse
import collections
import contextlib
import random
import runpy
import sys
from pathlib import Path
from typing import Any

from compat.sql.servers import Client, cluster, difference, postgres

FEATURES = {path.stem: path for path in sorted(Path(__file__).parent.glob("[!_]*.py"))}
CONSTRAINT_VIOLATION = "23"


def compare(
    feature: dict[str, Any], seed: int, theirs: Client, ours: Client, counts: collections.Counter[str]
) -> list[str]:
    """Returns the statements up to the first difference, and then that difference."""
    history = []
    for sql in feature["statements"](random.Random(seed)):
        history.append(sql.removesuffix("-- ordered") + ";")
        got = ours.ask(sql)
        want = got._replace(state=None) if " SPLIT AT " in sql else theirs.ask(sql)
        if canonical := feature.get("canonical"):
            want, got = (
                answer._replace(rows=[tuple(v and canonical(v) for v in row) for row in answer.rows])
                for answer in (want, got)
            )
        counts.update(
            {"statements": 1, "with rows": int(bool(want.rows)), "with errors": int(bool(want.state))}
        )
        reason = difference(want, got, sql.endswith("-- ordered"))
        if reason and not str(want.state)[:2] == str(got.state)[:2] == CONSTRAINT_VIOLATION:
            return [*history, f"-- {reason}"]
    return []


def run(name: str, options: argparse.Namespace, theirs: int, gateways: list[int]) -> bool:
    feature, counts = runpy.run_path(str(FEATURES[name])), collections.Counter({"differ": 0})
    extension = feature.get("EXTENSION", "plpgsql")
    if not Client(theirs).ask(f"SELECT FROM pg_available_extensions WHERE name = '{extension}'").rows:
        print(f"{name}: skipped, since this PostgreSQL lacks the extension {extension}")
        return True
    for seed in range(options.seed, options.seed + options.seeds):
        database = f"{name}_{seed}"
        with contextlib.ExitStack() as stack:
            clients = []
            for port in theirs, gateways[seed % len(gateways)]:
                if (answer := Client(port).ask(f"CREATE DATABASE {database}")).state:
                    sys.exit(answer.message)
                stack.callback(Client(port).ask, f"DROP DATABASE {database} WITH (FORCE)")
                clients.append(stack.enter_context(contextlib.closing(Client(port, database))))
            if report := compare(feature, seed, clients[0], clients[1], counts):
                counts["differ"] += 1
                print(f"-- {name}, seed {seed}", *(report if options.history else report[-2:]), sep="\n")
    print(f"{name}:", ", ".join(f"{n} {what}" for what, n in counts.items()), flush=True)
    return not counts["differ"]


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=3, help="how many")
    parser.add_argument("--nodes", type=int, default=1, help="the seeds take turns at the gateways")
    parser.add_argument("--history", action="store_true", help="print the statements before a difference")
    parser.add_argument("names", nargs="*", metavar="FEATURE", default=[*FEATURES], help=", ".join(FEATURES))
    options = parser.parse_args()
    if unknown := set(options.names) - set(FEATURES):
        parser.error(f"no such feature: {', '.join(sorted(unknown))}")
    with postgres() as theirs, cluster(options.nodes) as gateways:
        passed = [run(name, options, theirs, gateways) for name in options.names]
    return all(passed)


if __name__ == "__main__":
    sys.exit(not main())
