"""Runs the client programs of PostgreSQL 18 against Isochrone and PostgreSQL, and compares what they print.

    ISOCHRONE_BIN=.. POSTGRES_VERSION=18 POSTGRES_BINDIR=DIR \\
        python3 -m harness.compat.sql.tools [--pagila DIR] [PART..]

`dumps` takes the shop of tools.sql to Isochrone and back by pg_dump and `pg_restore -1`, and `dumpall` by
pg_dumpall. What comes back must equal a copy that never left PostgreSQL. `describe` runs psql's commands on the
shop. Two lists below say what may differ. `protocol` connects and cancels with protocol 3.2 and with direct TLS. With a clone of
pagila, `dumps` moves that too. It needs openssl, and psycopg with libpq 18.
"""

import argparse
import contextlib
import dataclasses
import difflib
import itertools
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from pathlib import Path

import psycopg

from compat.sql.servers import POSTGRES, isochrone, postgres
from harness.checks import Failure, check, passed, require, until
from harness.postgres import installed_version
from harness.processes import Process, directory, run

PAGILA = "5ba5a57"
SHOP = Path(__file__).with_suffix(".sql").read_text()
ROLES = """CREATE ROLE postgres SUPERUSER; CREATE ROLE keeper CREATEROLE; CREATE ROLE writers;
CREATE ROLE web LOGIN; CREATE ROLE aide NOINHERIT; COMMENT ON ROLE web IS 'the shop';
ALTER ROLE web SET statement_timeout = '5s'; GRANT writers TO web; GRANT pg_maintain TO keeper;
GRANT writers TO aide WITH ADMIN TRUE, INHERIT FALSE, SET FALSE;"""
RELATIONS = """customers orders prices offers visits visits_2024 notes complaints lines cards open_orders
    totals invoices address prices_pkey first_article"""
# A plus is left out where it would show sizes.
DESCRIPTIONS = [
    *(f"{command} shop.{name}" for name in RELATIONS.split() for command in ("d", "d+")),
    *(f"{command} shop.*" for command in ("dt", "di", "dv", "dm", "ds", "dP", "dp", "dd", "da", "dO")),
    *(f"{command} shop.*" for command in ("df", "df+", "dT", "dT+", "dD+", "do", "dF", "dX", "dc")),
    *("dn+ shop", "ddp", "du+ (keeper|writers|web|aide)", "drg (keeper|web|aide)", "drds", "dRp", "dRp+"),
    *("dRs", "dl+", "dy", "des", "dx citext", "dconfig transaction_timeout", "l shop", "z shop.orders"),
    *("sf shop.pay", "sf shop.remark", "sf shop.tidy", "sv shop.lines", "sv shop.cards"),
]
# What may differ (docs/reference/differences.md): a pattern, and what replaces it in the output of both servers.
KNOWN_IN_DUMPS = [
    (r"(?m)^(ALTER SCHEMA public OWNER TO root|COMMENT ON EXTENSION .*);\n", ""),
]
KNOWN_IN_DESCRIPTIONS = [
    # Definitions are laid out otherwise. The dumps show that they mean the same.
    (r"(?s)(View definition:\n SELECT).*?;", r"\1"),
    (r"(?s)(VIEW \S+(\n WITH \(\S+\))? AS\n SELECT|BEGIN ATOMIC).*", r"\1"),
    (r"""::(numeric|text)|[()"]""", ""),
    (r"gbtreekey8", "integer"),
    (r"(?s)\nshop\|weights\|shop.weights\|double.*|\n5 rows\n?", ""),  # The constructors of a range type.
    (r"(?m)^citext\|.*\|public\|.*", "citext"),
    (r"\|C.UTF-8\|C.UTF-8\|", "|C|C|"),
]
SLEEP = "SELECT pg_sleep(60)"
DIFFERENCE_LINES_MAX = 80

Server = Callable[[], AbstractContextManager[int]]


def address(port: int, database: str = "postgres") -> str:
    return f"host=127.0.0.1 port={port} user=root dbname={database} options='-c timezone=UTC'"


def psql(target: str, script: str) -> str:
    return run(POSTGRES / "psql", "-Xq", "-vON_ERROR_STOP=1", "-f-", target, input=script)


def create(port: int, database: str, script: str = "") -> str:
    psql(address(port), f"CREATE DATABASE {database}")
    psql(address(port, database), script)
    return address(port, database)


def without(known: list[tuple[str, str]], text: str) -> str:
    for pattern, replacement in known:
        text = re.sub(pattern, replacement, text)
    return text


def canonical(dump: str) -> str:
    """Sorts the rows, and leaves out comments and the random key of psql's restricted mode."""

    def sort(copy: re.Match[str]) -> str:
        return copy[1] + "".join(sorted(copy[2].splitlines(keepends=True)))

    dump = re.sub(r"(?ms)^(COPY [^\n]* FROM stdin;\n)(.*?)(?=^\\\.$)", sort, without(KNOWN_IN_DUMPS, dump))
    return re.sub(r"(?m)^(--.*|\\(un)?restrict .*|)\n", "", dump + "\n")


def dump(target: str) -> str:
    return canonical(run(POSTGRES / "pg_dump", target))


def dump_all(port: int) -> str:
    """What a new cluster has already is left out: the superuser, and the database of the harness."""
    text = run(POSTGRES / "pg_dumpall", "--exclude-database=isochrone", "-d", address(port))
    return re.sub(r"(?m)^(CREATE|ALTER) ROLE root\b.*\n", "", text)


def check_equal(what: str, got: str, want: str) -> None:
    require(f"{what}: PostgreSQL must print something", want)
    lines = [
        *difflib.unified_diff(want.splitlines(), got.splitlines(), "PostgreSQL", "seen", lineterm="", n=1)
    ]
    for line in lines[:DIFFERENCE_LINES_MAX]:
        print(f"      {line:.300}")
    check(what, not lines, f"the difference has {len(lines)} lines")


@dataclasses.dataclass
class Tools:
    other: Server
    work: Path
    scripts: dict[str, str]
    failures: int = 0

    @contextlib.contextmanager
    def trying(self, what: str) -> Iterator[None]:
        """A failure ends only this block."""
        try:
            yield
        except (Failure, psycopg.Error) as error:
            self.failures += 1
            print(f"FAIL  {what}: {str(error).removeprefix(what + ': '):.2000}", flush=True)

    @contextlib.contextmanager
    def servers(self) -> Iterator[tuple[int, int]]:
        with postgres() as theirs, self.other() as ours:
            for port in theirs, ours:
                psql(address(port), ROLES)
            yield theirs, ours

    def restore(self, source: str, port: int, database: str) -> str:
        target, archive = create(port, database), self.work / "archive"
        run(POSTGRES / "pg_dump", "-Fc", "-f", archive, source)
        run(POSTGRES / "pg_restore", "-1", "-d", target, archive)
        return target

    def dumps(self) -> None:
        with self.servers() as (theirs, ours):
            for name, script in self.scripts.items():
                source = create(theirs, name, script)
                # PostgreSQL itself prints some definitions otherwise after a restore.
                control = self.restore(source, theirs, f"{name}_control")
                with self.trying(what := f"{name} from its script to PostgreSQL"):
                    made = self.restore(create(ours, name, script), theirs, f"{name}_made")
                    check_equal(what, dump(made), dump(control))
                with self.trying(what := f"{name} to Isochrone and back"):
                    back = self.restore(self.restore(source, ours, f"{name}_there"), theirs, f"{name}_back")
                    check_equal(what, dump(back), dump(self.restore(control, theirs, f"{name}_twice")))

    def dumpall(self) -> None:
        with postgres() as first:
            psql(address(first), ROLES)
            create(first, "shop", SHOP)
            got = want = dump_all(first)
        for server in self.other, postgres:
            with postgres() as control, server() as port:
                psql(address(control), want)
                psql(address(port), got)
                want, got = dump_all(control), dump_all(port)
        check_equal("pg_dumpall to Isochrone and back", canonical(got), canonical(want))

    def describe(self) -> None:
        with self.servers() as ports:
            theirs, ours = (create(port, "shop", SHOP) for port in ports)
            for command in DESCRIPTIONS:
                with self.trying(f"\\{command}"):
                    want, got = (
                        run(POSTGRES / "psql", "-XA", "-c", f"\\{command}", each) for each in (theirs, ours)
                    )
                    check_equal(f"\\{command}", *(without(KNOWN_IN_DESCRIPTIONS, each) for each in (got, want)))

    def protocol(self) -> None:
        require("psycopg must have libpq 18", psycopg.pq.version() >= 180000)
        with self.other() as port:
            for version, negotiation in itertools.product(
                ("3.0", "3.2", "latest"), ("", "postgres", "direct")
            ):
                options = f"max_protocol_version={version} "
                options += (
                    f"sslmode=require sslnegotiation={negotiation}" if negotiation else "sslmode=disable"
                )
                with self.trying(options):
                    self.connect_and_cancel(
                        port, options, version.replace("latest", "3.2"), bool(negotiation)
                    )

    def connect_and_cancel(self, port: int, options: str, version: str, has_tls: bool) -> None:
        target = f"{address(port)} {options}"
        lines = run(POSTGRES / "psql", "-XAtc", r"\conninfo", target).splitlines()
        wanted = {f"Protocol Version|{version}", f"SSL Connection|{str(has_tls).lower()}"}
        wanted |= {"ALPN|postgresql"} if "direct" in options else set()
        check(f"psql connects with {options}", wanted <= set(lines), lines)

        def await_sleep(name: str) -> None:
            query = f"""SELECT 1 FROM pg_stat_activity
                WHERE application_name = '{name}' AND state = 'active' AND query = '{SLEEP}'"""
            until(f"{name} sleeps", lambda: run(POSTGRES / "psql", "-XAtc", query, address(port)), 0.05, 20)

        # psql sends its request in the clear, and psycopg in the way of the session.
        with Process(
            self.work / "psql", [POSTGRES / "psql", "-XvVERBOSITY=sqlstate", "-c", SLEEP, target]
        ) as child:
            await_sleep("psql")
            child.send_signal(signal.SIGINT)
            child.wait()
            check(f"psql cancels with {options}", "57014" in child.output(), child.output())
        with psycopg.connect(target, application_name="psycopg") as client, ThreadPoolExecutor() as pool:
            sleeper = pool.submit(client.execute, SLEEP)
            await_sleep("psycopg")
            client.cancel_safe()
            error = sleeper.exception()
            check(f"psycopg cancels with {options}", isinstance(error, psycopg.errors.QueryCanceled), error)


@contextlib.contextmanager
def postgres_with_tls() -> Iterator[int]:
    with directory() as work:
        key, certificate = work / "key", work / "certificate"
        request = ["-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=localhost"]
        run("openssl", "req", *request, "-keyout", key, "-out", certificate)
        if key.owner() == "root":
            shutil.chown(key, "postgres")
        with postgres(options=f"-c ssl=on -c ssl_key_file={key} -c ssl_cert_file={certificate}") as port:
            yield port


def main() -> bool:
    parts = {part.__name__: part for part in (Tools.dumps, Tools.dumpall, Tools.describe, Tools.protocol)}
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--pagila", metavar="DIR")
    parser.add_argument(
        "--self-check", action="store_true", help="put a second PostgreSQL in Isochrone's place"
    )
    parser.add_argument("names", nargs="*", metavar="PART", default=[*parts], help=", ".join(parts))
    options = parser.parse_args()
    if unknown := set(options.names) - set(parts):
        parser.error(f"no such part: {', '.join(sorted(unknown))}")
    if installed_version() != 18:
        parser.error("POSTGRES_BINDIR must have PostgreSQL 18")
    scripts = {"shop": SHOP}
    if options.pagila:
        files = f"{PAGILA}:pagila-schema.sql", f"{PAGILA}:pagila-data.sql"
        scripts["pagila"] = subprocess.check_output(["git", "-C", options.pagila, "show", *files], text=True)
    with directory() as work:
        tools = Tools(postgres_with_tls if options.self_check else isochrone, work, scripts)
        for name in options.names:
            with tools.trying(name):
                parts[name](tools)
    print(f"tools: {len(passed)} passed, {tools.failures} failed")
    return not tools.failures


if __name__ == "__main__":
    sys.exit(not main())
