"""Causes incidents on a cluster, and solves each with the commands that docs/guides/runbook.md gives for it.

    cargo build --release && sudo python3 -m harness.compat.drills

A real Prometheus evaluates the shipped alert rules, with seconds for their minutes and hours. Needs iproute2,
psql, curl, prometheus and prometheus-postgres-exporter. Nothing leaves the network namespace.
"""

import contextlib
import json
import os
import re
import shutil
import time
from pathlib import Path

from harness.checks import check
from harness.compat.deployment import PACKAGING, get, query, until, workspace
from harness.nodes import Cluster, fixed_port
from harness.processes import Process, attempt, run

RUNBOOK = (PACKAGING.parent / "docs/guides/runbook.md").read_text()
DIGEST = "SELECT count(*), sum(id * total), sum(customer) FROM orders"
# The others depend on the machine.
WATCHED = "Isochrone(Node|Shards|Disk|Slot|Backup).*"


def url(node: int, database: str = "shop") -> str:
    return f"postgresql://root@127.0.0.1:{fixed_port('sql', node)}/{database}"


def psql(node: int, *statements: str) -> list[str]:
    return ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", url(node), *(f"-c{each}" for each in statements)]


def sql(*statements: str) -> str:
    return run(*psql(1, *statements))


def follow(section: str, step: int, **values: str) -> str:
    """Runs one command of a section of the runbook, with these values for its placeholders."""
    text = RUNBOOK.split(f"### {section}\n")[1].split("\n#")[0]
    command: str = re.findall(r"^    (\S.*(?:\n      .*)*)", text, re.MULTILINE)[step]
    for name, value in values.items():
        command = command.replace(name, value)
    if command.endswith(";"):
        return sql(command)
    command += " --cluster 127.0.0.1:7441" if command.startswith("isochrone node") else ""
    return run("sh", "-c", command)


def firing(names: str = WATCHED) -> set[str]:
    series = query(f'ALERTS{{alertname=~"{names}", alertstate="firing"}}')
    return {each["metric"]["alertname"].removeprefix("Isochrone") for each in series}


def expect_alerts(*names: str) -> None:
    until(f"  Prometheus raises {', '.join(names) or 'nothing'}", lambda: firing() == set(names))


def add(cluster: Cluster, n: int) -> None:
    """Starts a node, and has Prometheus scrape those that run."""
    cluster.start(n)
    targets = [cluster.address("http", each) for each in cluster.nodes]
    until(f"node {n} is ready", lambda: all(get(f"http://{each}/health/ready") for each in targets))
    Path("targets.json").write_text(json.dumps([{"targets": targets}]))


def prometheus() -> Process:
    rules = re.sub(r"for: \d+m", "for: 2s", (PACKAGING / "monitoring/alerts.yml").read_text())
    Path("alerts.yml").write_text(rules.replace("[5m]", "[15s]").replace("> 3600", "> 5"))
    job = {"job_name": "isochrone", "file_sd_configs": [{"files": ["targets.json"]}]}
    times = {"scrape_interval": "4s", "evaluation_interval": "1s"}
    config = {"global": times, "rule_files": ["alerts.yml"], "scrape_configs": [job]}
    Path("prometheus.yml").write_text(json.dumps(config))
    server = "prometheus --config.file=prometheus.yml --storage.tsdb.path=series"
    return Process("prometheus", [*server.split(), "--web.listen-address=127.0.0.1:9090"])


def missing_backup() -> None:
    expect_alerts("BackupOld")
    sql(f"CREATE SCHEDULE s FOR BACKUP CLUSTER INTO '{Path.cwd()}/backups' EVERY '1 hour'")
    expect_alerts()
    sql("DROP SCHEDULE s")


def blocked_writer() -> None:
    update = "UPDATE orders SET total = total + 1 WHERE id = 1"
    with Process("holder", psql(2, "BEGIN", update, "SELECT pg_sleep(600)")):
        holder = "SELECT pid FROM isochrone.sessions WHERE wait_event = 'PgSleep'"
        until("a session of node 2 holds a row", lambda: sql(holder))
        with Process("writer", psql(3, update)) as writer:
            until("a writer of node 3 waits", lambda: follow("A blocked writer", 0))
            pid = follow("A blocked writer", 0).split("|")[0]
            check("the runbook finds the blocker", pid == sql(holder))
            follow("A blocked writer", 1, PID=pid)
            check("the writer goes on", writer.wait(30) == 0)


def slow_query() -> None:
    sql("SELECT pg_stat_statements_reset()")
    until("no statement has been slow lately", lambda: not firing("IsochroneStatementsSlow"))
    report = """SELECT sum((SELECT total FROM orders WHERE customer > 999 + g ORDER BY customer LIMIT 1))
        FROM generate_series(1, 3000) g"""
    until(
        "  Prometheus raises StatementsSlow",
        lambda: not attempt(*psql(2, "SET statement_timeout = '3s'", report))
        and firing("IsochroneStatementsSlow"),
    )
    worst = follow("A slow query", 0)
    check("the runbook finds the query", worst.startswith("SELECT sum(") and "Seq Scan on orders" in worst)
    follow("A slow query", 1)
    began = time.monotonic()
    run(*psql(2, "SET statement_timeout = '3s'", report))
    print(f"ok    with the index it takes {time.monotonic() - began:.1f} s")


def update_without_where() -> None:
    section = "An UPDATE or DELETE without WHERE"
    sql("DELETE FROM orders WHERE id > 2000")
    before = sql(DIGEST)
    run(*psql(2, "UPDATE orders SET total = 0", "INSERT INTO orders VALUES (0, 0, 5)"))
    txn = next(row.split("|")[0] for row in follow(section, 0).splitlines() if row.endswith("|2000"))
    follow(section, 1, URL=url(3), TXN=txn)
    follow(section, 2, URL=url(3))
    check("the UPDATE is undone, and a later order stays", sql(DIGEST) == before.replace("2000|", "2001|", 1))


def dropped_table() -> None:
    section, before = "A dropped or truncated table", sql(DIGEST)
    run(*psql(2, "DROP TABLE orders"))
    follow(section, 1, AS_OF=follow(section, 0).split("|")[0])
    check("the dropped table is back", run(*psql(3, DIGEST)) == before)


def abandoned_slot() -> None:
    sql("SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')")
    expect_alerts("SlotLagging")
    follow("IsochroneSlotLagging", 1, NAME=follow("IsochroneSlotLagging", 0).split("|")[0])
    expect_alerts()


def filling_disk() -> None:
    rows = "INSERT INTO imports SELECT gen_random_bytes(1000) FROM generate_series(1, 500)"
    sql("CREATE EXTENSION pgcrypto", "CREATE TABLE imports (v bytea)", *[rows] * 500, "DROP TABLE imports")

    def fill_up() -> bool:
        """Leaves 50 MB too little, whatever the log has given back meanwhile."""
        disk = shutil.disk_usage("disk")
        if (spare := disk.free - disk.total // 10 + 50_000_000) > 0:
            run("fallocate", "-l", str(spare), f"disk/ballast{time.monotonic_ns()}")
        return firing() == {"DiskFilling"}

    until("  Prometheus raises DiskFilling", fill_up)
    follow("IsochroneDiskFilling", 0)
    follow("IsochroneDiskFilling", 1)
    # Its newest rows share their files with other data.
    until("most of the 250 MB are free", lambda: int(run("du", "-sm", "node1/store").split()[0]) < 100)
    expect_alerts()
    for ballast in Path("disk").glob("ballast*"):
        ballast.unlink()


def dead_node(cluster: Cluster) -> None:
    before = sql(DIGEST)
    cluster.kill(3)
    expect_alerts("NodeDead", "NodeNotServing", "ShardsUnderReplicated")
    add(cluster, 4)
    (dead,) = (line.split()[0] for line in follow("IsochroneNodeDead", 0).splitlines() if ":7443" in line)
    follow("IsochroneNodeDead", 1, NODE=dead)
    expect_alerts()
    check("the new node has the orders", run(*psql(4, DIGEST)) == before)


def exporter() -> None:
    sql("CREATE USER exporter IN ROLE pg_monitor", "CREATE EXTENSION pg_stat_statements")
    source = f"DATA_SOURCE_NAME={url(2).replace('root', 'exporter')}?sslmode=disable"
    command = ["env", source, "prometheus-postgres-exporter", "--web.listen-address=127.0.0.1:9187"]
    with Process("exporter", command):
        until("the exporter answers", lambda: get("http://127.0.0.1:9187/metrics"))
        page = get("http://127.0.0.1:9187/metrics") or ""
    errors = [line for line in Path("exporter.log").read_text().splitlines() if "level=error" in line]
    check(" ".join(["it has no error", *errors]), "pg_exporter_last_scrape_error 0" in page and not errors)
    check("it counts commits", re.search(r'pg_stat_database_xact_commit\{.*"shop".*\} [1-9]', page))


def main() -> None:
    os.environ["PATH"] = f"{Path.cwd()}:{os.environ['PATH']}"
    Path("disk").mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=3500m", "none", "disk")
    Path("disk/data").mkdir(mode=0o700)
    Path("node1").symlink_to("disk/data")
    cluster = Cluster(1, ["--memory=256MB"], binary=Path.cwd() / "isochrone", port=fixed_port, work=Path())
    with cluster, contextlib.ExitStack() as stack:
        for n in 2, 3:
            add(cluster, n)
        stack.enter_context(prometheus())
        run("psql", "-X", url(1, "isochrone"), "-cCREATE DATABASE shop")
        sql(
            "CREATE TABLE orders (id int8 PRIMARY KEY, customer int, total int)",
            "ALTER TABLE orders SPLIT AT VALUES (700), (1400)",
            "INSERT INTO orders SELECT g, g % 1000, 1 + g % 97 FROM generate_series(1, 30000) g",
        )
        missing_backup()
        blocked_writer()
        slow_query()
        update_without_where()
        dropped_table()
        abandoned_slot()
        exporter()
        filling_disk()
        dead_node(cluster)


if __name__ == "__main__":
    with workspace(__doc__):
        main()
