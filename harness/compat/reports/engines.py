"""DuckDB and Spark read a bank's tables beside running transfers, and must find the exact total.

    pip install 'psycopg[binary]' duckdb duckdb-extension-postgres-scanner pyspark
    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.reports.engines [--only duckdb|spark] [--no-export]

The bank lies in several shards on three nodes. Both engines read it in parallel, directly and from an
EXPORT. DuckDB also updates and deletes rows of tables with each kind of key. Spark needs Java 17 and
Debian's libpostgresql-jdbc-java.
"""

import argparse
import contextlib
import functools
import os
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg

from harness.checks import check, check_sequence, passed, repeating, until
from harness.namespaces import isolate
from harness.nodes import Cluster
from harness.processes import directory

NODES, PARTS, ROUNDS = 3, 6, 3
# The ids pass 32,768 and 65,536, where the parts of a ctid overflow.
ACCOUNTS, ID_STEP, BALANCE = 12_000, 8, 100
THIRDS = [ACCOUNTS * ID_STEP * n // NODES for n in range(NODES)]
DRIVER = "/usr/share/java/postgresql.jar"
BANK = f"""
    CREATE EXTENSION pg_stat_statements;
    CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL);
    CREATE TABLE entries (account bigint NOT NULL, amount bigint NOT NULL);
    INSERT INTO accounts SELECT n * {ID_STEP}, {BALANCE} FROM generate_series(0, {ACCOUNTS - 1}) n;
    INSERT INTO entries SELECT id, balance FROM accounts"""
# The accounts, their total, and those whose entries do not add up to their balance.
AUDIT = """
    SELECT count(*), sum(balance), count(CASE WHEN balance IS DISTINCT FROM booked THEN 1 END)
    FROM accounts LEFT JOIN (SELECT account, sum(amount) AS booked FROM entries GROUP BY account) e
    ON account = id"""
EXACT = (ACCOUNTS, ACCOUNTS * BALANCE, 0)
HALVES = """PARTITION BY HASH (n);
    CREATE TABLE {0}_0 PARTITION OF {0} FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE {0}_1 PARTITION OF {0} FOR VALUES WITH (MODULUS 2, REMAINDER 1)"""
# For each table: its key column and constraint, what follows its columns, and the key of row n.
KEYS = {
    "dense": ("int PRIMARY KEY", "", "n"),
    "sparse": ("bigint PRIMARY KEY", "", "(n - 500) * 16384"),
    "huge": ("bigint PRIMARY KEY", "", "(n - 1000)::bigint * 9000000000000000"),
    "uuids": ("uuid PRIMARY KEY", "", "md5(n::text)::uuid"),
    "composite": ("int, PRIMARY KEY (k, n)", "", "n / 3"),
    "keyless": ("int", "", "n"),
    "partitioned": ("int, PRIMARY KEY (k, n)", HALVES, "n"),
    "keyless_partitioned": ("int", HALVES, "n"),
}
KEYED_ROWS = 2_000


def connect(cluster: Cluster, node: int = 1) -> psycopg.Connection:
    return psycopg.connect(url(cluster, node), autocommit=True)


def url(cluster: Cluster, node: int) -> str:
    return f"postgresql://root@{cluster.address('sql', node)}/isochrone"


def value(sql: psycopg.Connection, query: str) -> Any:
    return sql.execute(query).fetchall()[0][0]


def is_spread(sql: psycopg.Connection) -> bool:
    leaders = [value(sql, f"SELECT isochrone.leader_of('accounts', {key})") for key in THIRDS]
    return leaders == list(range(1, NODES + 1))


def spread(sql: psycopg.Connection) -> None:
    """Gives each node a third of the accounts."""

    def move() -> bool:
        shards = sql.execute("SELECT shard FROM isochrone.shards s WHERE s.table = 'accounts'").fetchall()
        for node, (shard,) in enumerate(shards[-NODES:], 1):
            with contextlib.suppress(psycopg.OperationalError):
                sql.execute(f"ALTER SHARD {shard} TRANSFER LEADER TO {node}")
        return is_spread(sql)

    until("each node leads some accounts", move)


def transfer(sql: psycopg.Connection) -> None:
    payer, payee = (n * ID_STEP for n in sorted(random.sample(range(ACCOUNTS), 2)))
    amount = random.randint(1, 50)
    with contextlib.suppress(psycopg.errors.SerializationFailure), sql.transaction():
        for account, change in ((payer, -amount), (payee, amount)):
            sql.execute("UPDATE accounts SET balance = balance + %s WHERE id = %s", (change, account))
            sql.execute("INSERT INTO entries VALUES (%s, %s)", (account, change))


def audit(what: str, sql: psycopg.Connection, read: Callable[[], Any], rounds: int = ROUNDS) -> None:
    """Repeats a report until transfers have committed during so many of its runs."""
    entries = functools.partial(value, sql, "SELECT count(*) FROM entries")
    seen = []

    def overlaps() -> bool:
        before = entries()
        seen.append(tuple(read()))
        return entries() > before

    for _ in range(rounds):
        until("transfers commit during a report", overlaps)
    check(what, set(seen) == {EXACT}, seen)


def attach(address: str) -> Any:
    import duckdb
    import duckdb_extension_postgres_scanner as package

    extension = next(Path(package.__file__).parent.rglob("postgres_scanner.duckdb_extension"))
    db = duckdb.connect(config={"threads": 4, "autoinstall_known_extensions": False})
    db.execute(f"LOAD '{extension}'; ATTACH '{address}' AS bank (TYPE postgres); USE bank.public")
    return db


def duckdb_reads(cluster: Cluster, sql: psycopg.Connection, export: Path | None) -> None:
    def join() -> Any:
        """Version 1.5.5 does not give all connections of a join its snapshot."""
        timestamp = value(sql, "SELECT cluster_timestamp()")
        with attach(f"{url(cluster, 1)}?options=-c%20read_timestamp%3D{timestamp}") as db:
            return db.execute(f"SET pg_pages_per_task = 16; {AUDIT}").fetchone()

    audit("DuckDB finds the total at one timestamp", sql, join)
    with attach(url(cluster, 2)) as db, connect(cluster, 2) as gateway:
        total = "SET pg_pages_per_task = 16; SELECT count(*), sum(balance), 0 FROM accounts"
        audit("DuckDB finds the total in an exported snapshot", sql, lambda: db.execute(total).fetchone())
        calls = "SELECT coalesce(sum(calls), 0) FROM pg_stat_statements WHERE query LIKE"
        seen = [value(gateway, f"{calls} '{text}'") for text in ("COPY%ctid BETWEEN%", "SET%SNAPSHOT%")]
        check(
            "DuckDB reads many ranges over several connections", seen[0] >= PARTS * ROUNDS and seen[1], seen
        )
        if export:
            db.execute("USE memory")
            for table in ("accounts", "entries"):
                db.execute(f"CREATE VIEW {table} AS FROM read_parquet('{export}/public.{table}/*.parquet')")
            found = db.execute(AUDIT).fetchone()
            check("DuckDB finds the total in the export", found == EXACT, found)


def duckdb_writes(cluster: Cluster, sql: psycopg.Connection) -> None:
    """Half of the rows come after ANALYZE."""
    for table, (column, rest, key) in KEYS.items():
        sql.execute(f"CREATE TABLE {table} (n int, v int, k {column}) {rest.format(table)}")
        insert = f"INSERT INTO {table} SELECT n, 0, {key} FROM generate_series"
        sql.execute(f"{insert}(1, {KEYED_ROWS // 2}) n; ANALYZE {table}")
        sql.execute(f"{insert}({KEYED_ROWS // 2 + 1}, {KEYED_ROWS}) n")
    numbers = range(1, KEYED_ROWS + 1)
    with attach(url(cluster, 2)) as db:
        db.execute("SET pg_pages_per_task = 1")
        for table in KEYS:
            seen = sorted(n for (n,) in db.execute(f"SELECT n FROM {table}").fetchall())
            check_sequence(f"DuckDB reads each row of {table} once", seen, list(numbers))
            db.execute(f"UPDATE {table} SET v = n WHERE n % 3 = 0; DELETE FROM {table} WHERE n % 5 = 0")
            rows = sql.execute(f"SELECT n, v FROM {table} ORDER BY n").fetchall()
            expected = [(n, 0 if n % 3 else n) for n in numbers if n % 5]
            check_sequence(f"DuckDB changes the right rows of {table}", rows, expected)


@contextlib.contextmanager
def spark_session() -> Iterator[Any]:
    from pyspark.sql import SparkSession

    os.environ.update(SPARK_LOCAL_IP="127.0.0.1", SPARK_LOCAL_HOSTNAME="localhost")
    with directory() as work:
        settings = {
            "spark.master": f"local[{NODES}]",
            "spark.ui.enabled": "false",
            "spark.ui.showConsoleProgress": "false",
            "spark.driver.extraClassPath": DRIVER,
            "spark.sql.shuffle.partitions": str(NODES),
            "spark.sql.warehouse.dir": str(work),
            "spark.local.dir": str(work),
        }
        with SparkSession.builder.config(map=settings).getOrCreate() as spark:
            yield spark


def read_by_ranges(spark: Any, sql: psycopg.Connection, table: str, timestamp: int) -> Any:
    """The function of docs/guides/reports.md."""
    nodes = sql.execute(
        "SELECT sql_address, array_agg(predicate) FROM isochrone.key_ranges(%s, %s) GROUP BY 1",
        (table, PARTS),
    )
    frames = [
        spark.read.jdbc(
            f"jdbc:postgresql://{address}/isochrone",
            table,
            predicates=predicates,
            properties={"user": "root", "fetchsize": "10000", "options": f"-c read_timestamp={timestamp}"},
        )
        for address, predicates in nodes
    ]
    return functools.reduce(lambda a, b: a.union(b), frames)


def check_ranges(cluster: Cluster, sql: psycopg.Connection) -> None:
    """Tries again if the cluster moves a leader meanwhile."""
    query = f"SELECT predicate, node, sql_address FROM isochrone.key_ranges('accounts', {PARTS})"

    def measure() -> list[tuple[int, str]] | None:
        spread(sql)
        ranges = []
        for predicate, node, address in sql.execute(query).fetchall():
            is_led = f"isochrone.leader_of('accounts', id) = {node}"
            count = f"SELECT count(*) FILTER (WHERE {is_led}) FROM accounts WHERE id % 1000 = 0"
            ranges.append((value(sql, f"{count} AND {predicate}"), address))
        return ranges if is_spread(sql) else None

    sizes, addresses = zip(*until("the leaders stay", measure))
    share = ACCOUNTS * ID_STEP // 1000 // PARTS
    is_even = len(sizes) == PARTS and all(abs(size - share) <= share / 4 for size in sizes)
    check("the ranges are even, and each lies at its node", is_even, sizes)
    check(
        "they name all nodes", set(addresses) == {cluster.address("sql", n) for n in cluster.nodes}, addresses
    )


def spark_reads(sql: psycopg.Connection, export: Path | None) -> None:
    with spark_session() as spark:

        def read() -> Any:
            timestamp = value(sql, "SELECT cluster_timestamp()")
            for table in ("accounts", "entries"):
                read_by_ranges(spark, sql, table, timestamp).createOrReplaceTempView(table)
            return spark.sql(AUDIT).first()

        audit("Spark finds the total", sql, read)
        parts = [spark.table(table).rdd.getNumPartitions() for table in ("accounts", "entries")]
        check("Spark reads each table in parts", parts == [PARTS, PARTS], parts)
        if export:
            for table in ("accounts", "entries"):
                spark.read.parquet(f"{export}/public.{table}").createOrReplaceTempView(table)
            seen = tuple(spark.sql(AUDIT).first())
            check("Spark finds the total in the export", seen == EXACT, seen)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--only", choices=["duckdb", "spark"])
    parser.add_argument("--no-export", action="store_true", help="read only from the nodes")
    options = parser.parse_args()
    isolate()
    with contextlib.ExitStack() as stack:
        export = None if options.no_export else stack.enter_context(directory()) / "bank"
        cluster = stack.enter_context(Cluster(NODES, ["--memory=1GB"]))
        sql, *tellers = (stack.enter_context(connect(cluster, node)) for node in (1, *cluster.nodes))
        sql.execute(BANK)
        sql.execute("ANALYZE")
        sql.execute("ALTER TABLE accounts SPLIT AT VALUES " + ", ".join(f"({key})" for key in THIRDS))
        check_ranges(cluster, sql)
        with repeating(*(functools.partial(transfer, teller) for teller in tellers), pause=0.05):
            until("a transfer commits", lambda: value(sql, "SELECT count(*) FROM entries") > ACCOUNTS)
            if export:
                sql.execute(f"EXPORT TABLE accounts, entries INTO '{export}'")
            if options.only != "spark":
                duckdb_reads(cluster, sql, export)
            if options.only != "duckdb":
                spark_reads(sql, export)
        if options.only != "spark":
            duckdb_writes(cluster, sql)
    print(f"reports: {len(passed)} checks passed")


if __name__ == "__main__":
    main()
