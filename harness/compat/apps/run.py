"""Runs unmodified applications with several workers, against PostgreSQL 15 and against three nodes.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.apps.run [--only SERVER] [--cache DIR] [NAME..]

Needs root, psycopg 3, uv and micromamba. Applications are installed in DIR (~/.cache/isochrone-apps), and run
in a network namespace that has only loopback. Logs stay in DIR/logs/NAME/SERVER, where errors.log has every
error that the server sent, with its transaction. SERVER is postgres or isochrone.

A run fails if its results are wrong, or if the server sent a SQLSTATE that is not in its ERRORS.
"""

import argparse
import collections
import contextlib
import hashlib
import importlib
import pathlib
import shutil
import subprocess
import sys
import time
from types import ModuleType

import psycopg

from compat.sql import servers
from harness.compat.apps.proxy import Error, Proxy
from harness.compat.apps.scenario import Scenario, expect, three_nodes
from harness.namespaces import isolated

NAMES = sorted(path.stem[4:].replace("_", "-") for path in pathlib.Path(__file__).parent.glob("app_*.py"))
SERVERS = "postgres", "isochrone"


def application(name: str) -> ModuleType:
    """A module with the shell command INSTALL, the SQLSTATEs ERRORS, and run(), which returns a summary."""
    return importlib.import_module("harness.compat.apps.app_" + name.replace("-", "_"))


def install(command: str, cache: pathlib.Path) -> pathlib.Path:
    """Runs the command once, in a directory named after its text, so that a new version gets a new one."""
    directory = cache / hashlib.sha256(command.encode()).hexdigest()[:12]
    if not (directory / "installed").exists():
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        subprocess.run(["nice", "sh", "-ec", command], cwd=directory, check=True)
        (directory / "installed").write_text(command)
    return directory


def describe(error: Error) -> str:
    earlier = "".join(f"    {' '.join(statement.split())}\n" for statement in error.earlier)
    return f"{error.state} {error.message}\n{earlier}  > {' '.join(error.statement.split())}\n"


def run(name: str, server: str, cache: pathlib.Path) -> bool:
    app, work = application(name), cache / "logs" / name / server
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(three_nodes(work)) if server == "isochrone" else None
        proxy = Proxy(cluster.ports() if cluster else [stack.enter_context(servers.postgres())])
        scenario = Scenario(
            install(app.INSTALL, cache), work, stack.enter_context(proxy.listening()), cluster
        )
        stack.callback(scenario.close)
        began = time.monotonic()
        try:
            scenario.expect_rows("SHOW transaction_isolation", ("read committed",))
            passed, summary = True, app.run(scenario)
            expect("every server had connections", all(proxy.connections.values()), True)
        except (AssertionError, OSError, psycopg.Error) as failure:
            passed, summary = False, f"{failure}; see {work}"
        seconds, errors = time.monotonic() - began, list(proxy.errors)
    (work / "errors.log").write_text("\n".join(map(describe, errors)))
    counts = collections.Counter(error.state for error in errors)
    unexpected = {error.state: error for error in reversed(errors) if error.state not in app.ERRORS}
    passed = passed and not unexpected
    listed = ", ".join(f"{state} ({count})" for state, count in sorted(counts.items())) or "none"
    print(
        f"{name} on {server}: {'ok' if passed else 'FAILED'} in {seconds:.0f} s: {summary}; errors: {listed}"
    )
    for error in unexpected.values():
        print(f"    {error.state} {error.message}\n      in {' '.join(error.statement.split()):.300}")
    return passed


def main() -> bool:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--only", choices=SERVERS)
    parser.add_argument("--cache", type=pathlib.Path, default=pathlib.Path.home() / ".cache/isochrone-apps")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("names", nargs="*", metavar="NAME", default=NAMES, help=", ".join(NAMES))
    options = parser.parse_args()
    if unknown := set(options.names) - set(NAMES):
        parser.error(f"no such application: {', '.join(sorted(unknown))}")
    cache = options.cache.resolve()
    if options.inside:
        return run(options.names[0], options.only, cache)
    passed = True
    for name in options.names:
        install(application(name).INSTALL, cache)
        for server in [options.only] if options.only else SERVERS:
            arguments = "--inside", "--only", server, "--cache", cache, name
            passed &= isolated("-m", __spec__.name, *arguments) == 0
    return passed


if __name__ == "__main__":
    sys.exit(not main())
