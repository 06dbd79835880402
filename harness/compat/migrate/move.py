"""Moves pagila and Gitea's database from PostgreSQL to three nodes with `isochrone migrate`, under writers.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.migrate.move [--pagila DIR] [--gitea] [--seed N]

Needs root and psycopg 3, and micromamba for Gitea. DIR is a clone of pagila. POSTGRES_BINDIR selects the
source's version, and POSTGRES_VERSION the cluster's. Everything runs in a network namespace with only loopback.

The tool is killed several times in `start` and once in `finish`, and a node is killed during the copy and again
while the target follows. A row is changed at the target, which `finish` must notice. After the switch the
application writes to the cluster, and `abort` brings those writes back to a source that is otherwise as it was.
"""

import argparse
import contextlib
import pathlib
import random
import re
import time
from collections.abc import Iterator

import psycopg
from psycopg import sql

from harness.checks import check, passed, repeating, require, until
from harness.compat.migrate.workloads import Gitea, Pagila, Workload, install_gitea, rows
from harness.namespaces import isolate
from harness.nodes import BINARY, Cluster
from harness.postgres import POSTGRES, installed_version, primary
from harness.processes import Process, directory, run

PASSWORD = "a-password-of-the-source"
COMMAND_SECONDS_MAX = 600
# `start` is killed a random time after it has printed each of these.
KILL_AFTER = "Trying", "Created the roles", "Creating the slot", "Copied", "Copying the other"
TABLES = """SELECT nspname, relname FROM pg_class, pg_namespace n WHERE n.oid = relnamespace
    AND (relkind = 'r' OR relkind = 'm' AND relispopulated)
    AND nspname NOT IN ('pg_catalog', 'information_schema', 'isochrone')"""
SEQUENCES = "SELECT schemaname, sequencename, last_value FROM pg_sequences"
FENCED = "SELECT to_regclass('isochrone_migrate.sequences') IS NOT NULL"
# The fence marks a sequence as used, so that it does not give its first value.
FENCED_SEQUENCES = """SELECT schemaname, sequencename, CASE WHEN unused IS NULL THEN last_value END
    FROM pg_sequences JOIN isochrone_migrate.sequences
    ON id = format('%I.%I', schemaname, sequencename)::regclass"""
CLUSTER_WIDE = (
    "SELECT slot_name FROM pg_replication_slots",
    "SELECT roname FROM pg_replication_origin",
    "TABLE pg_db_role_setting",
)


class Migration:
    def __init__(self, source: str, cluster: Cluster, database: str, work: pathlib.Path) -> None:
        nodes = ",".join(cluster.address("sql", node) for node in cluster.founders())
        self.source, self.target, self.work = source, f"postgresql://root@{nodes}/{database}", work

    def launch(self, command: str, *flags: str) -> Process:
        if command in ("check", "start", "finish"):
            flags = *flags, f"--pg-dump={POSTGRES}/pg_dump"
        urls = {"ISOCHRONE_MIGRATE_FROM": self.source, "ISOCHRONE_MIGRATE_TO": self.target}
        return Process(self.work / "migrate", [BINARY, "migrate", command, *flags], env=urls)

    def call(self, command: str, *flags: str, status: int = 0) -> str:
        with self.launch(command, *flags) as tool:
            return ended(tool, status)


def ended(tool: Process, status: int = 0) -> str:
    found, output = tool.wait(COMMAND_SECONDS_MAX), tool.output()
    require(f"the tool exits with {status}, not {found}", found == status, output[-1000:])
    require("the tool shows no password", PASSWORD not in output)
    return output


def await_line(tool: Process, *texts: str) -> None:
    """Waits for any of the texts, or until the tool has succeeded."""

    def has_come() -> bool:
        return tool.poll() is not None or any(text in tool.output() for text in texts)

    until(f"the tool prints {texts}", has_come, 0.005, COMMAND_SECONDS_MAX)
    require("the tool has not failed", not tool.poll(), tool.output()[-1000:])


def contents(url: str) -> dict[str, list[str]]:
    """The rows of all tables and the positions of all sequences, read without the tool's checksums."""
    with psycopg.connect(url, autocommit=True, options="-c TimeZone=UTC") as connection:
        positions = FENCED_SEQUENCES if connection.execute(FENCED).fetchone() == (True,) else SEQUENCES
        found = {"sequences": sorted(map(str, connection.execute(positions)))}
        for schema, name in connection.execute(TABLES).fetchall():
            query = sql.SQL("COPY (SELECT * FROM ONLY {}) TO STDOUT").format(sql.Identifier(schema, name))
            with connection.cursor().copy(query) as copy:
                found[f"{schema}.{name}"] = sorted(map(str, copy.rows()))
        return found


def check_equal(what: str, migration: Migration) -> None:
    source, target = contents(migration.source), contents(migration.target)
    different = [name for name in source.keys() | target.keys() if source.get(name) != target.get(name)]
    check(
        f"{what}: {len(source) - 1} tables, {sum(map(len, source.values()))} rows", not different, different
    )


def definitions(source: str) -> object:
    dump = run(POSTGRES / "pg_dump", "--schema-only", source)
    return re.sub(r"(?m)^\\(un)?restrict .*", "", dump), [rows(source, query) for query in CLUSTER_WIDE]


def start_with_kills(migration: Migration, cluster: Cluster, chance: random.Random) -> None:
    kills = 0
    for line in KILL_AFTER:
        with migration.launch("start") as tool:
            # A run that resumes leaves out the earlier steps.
            later = KILL_AFTER[KILL_AFTER.index(line) :]
            await_line(tool, *later)
            if line == "Copied":
                with cluster.without(chance.choice(cluster.founders())):
                    await_line(tool, KILL_AFTER[-1])
            else:
                time.sleep(chance.uniform(0, 0.05))
            kills += tool.poll() is None
    check(f"start is killed {kills} times, and a node once", kills >= 3)
    check("start resumes", "has caught up" in migration.call("start"))


def await_writes(workload: Workload) -> None:
    before = len(workload.acknowledged)
    until("the writers go on", lambda: len(workload.acknowledged) >= before + 10)


def fail_to_finish(migration: Migration, workload: Workload) -> None:
    table, change = workload.TAMPERING
    require("one row is changed", len(rows(migration.target, change)) == 1)
    with migration.launch("finish", "--yes") as tool:
        await_line(tool, "The target has the source's last commit")
    output = migration.call("finish", "--yes", status=1)
    check(f"finish fails and names {table}", f"these tables differ: {table} (" in output, output)
    await_writes(workload)


def finish(migration: Migration, workload: Workload) -> float:
    """Returns the seconds between the last write and the end of `finish`, without the comparison."""
    output = migration.call("finish", "--yes", "--reverse", "--recopy", workload.TAMPERING[0])
    pause = time.monotonic() - max(workload.acknowledged.values())
    [comparison] = re.findall(r"and the comparison ([\d.]+) s", output)
    print(*(line for line in output.splitlines() if line.startswith("The switch took")))
    return pause - float(comparison)


def move(workload: Workload, migration: Migration, cluster: Cluster, chance: random.Random) -> float:
    found = definitions(migration.source)
    with repeating(workload.write, workload.write, pause=0.05):
        await_writes(workload)
        migration.call("check")
        check("check changes nothing", definitions(migration.source) == found)
        start_with_kills(migration, cluster, chance)
        with cluster.without(chance.choice(cluster.founders())):
            await_writes(workload)
        check("no write has failed before finish", not workload.failures, workload.failures)
        fail_to_finish(migration, workload)
        pause = finish(migration, workload)
    workload.stop()
    check_equal("the target equals the source", migration)
    lost = workload.acknowledged.keys() - workload.stored(migration.target)
    check(f"the target has all {len(workload.acknowledged)} acknowledged writes", not lost, lost)

    workload.failures.clear()
    workload.use(migration.target)
    for _ in range(10):
        workload.write()
    workload.stop()
    check("the application writes to the target", not workload.failures, workload.failures)
    migration.call("abort")
    check_equal("after abort, the source equals the target", migration)
    check(
        "after abort, the source's definitions are as they were found", definitions(migration.source) == found
    )
    workload.use(migration.source)
    workload.write()
    check("the application writes to the source again", not workload.failures, workload.failures)
    return pause


@contextlib.contextmanager
def servers() -> Iterator[tuple[str, Cluster]]:
    with (
        primary("-c wal_level=logical", locale="C.UTF-8", password=PASSWORD) as source,
        Cluster(3, ["--memory=1GB"], init_flags=["--default-isolation=read-committed"]) as cluster,
    ):
        yield f"postgresql://root:{PASSWORD}@127.0.0.1:{source.port}", cluster


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--pagila", metavar="DIR")
    parser.add_argument("--gitea", action="store_true")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    if not options.pagila and not options.gitea:
        parser.error("name at least one database")
    workloads: list[Workload] = [Pagila(options.pagila)] if options.pagila else []
    workloads += [Gitea(install_gitea())] if options.gitea else []
    isolate()
    version, chance = installed_version(), random.Random(options.seed)
    with servers() as (server, cluster), directory() as work:
        for workload in workloads:
            source = f"{server}/{workload.NAME}"
            rows(f"{server}/postgres", f"CREATE DATABASE {workload.NAME}")
            with workload.loaded(source, work):
                pause = move(workload, Migration(source, cluster, workload.NAME, work), cluster, chance)
            print(f"{workload.NAME} from {version}: ok, the writers paused for {pause:.1f} s", flush=True)
    print(f"migrate: {len(passed)} checks passed")


if __name__ == "__main__":
    main()
