"""pg-boss: three workers run jobs from a shared partition and from a queue's own, with retries and singletons."""

import shutil

from harness.compat.apps.scenario import PROGRAMS, Scenario

INSTALL = "npm install --silent --ignore-scripts --prefix . pg-boss@12.40.0"
ERRORS: set[str] = set()
JOBS, KEYS = 200, 10
PARTITIONS = "SELECT count(*) FROM pg_inherits WHERE inhparent = 'pgboss.job'::regclass"


def run(s: Scenario) -> str:
    shutil.copy(PROGRAMS / "boss.mjs", s.work)
    (s.work / "node_modules").symlink_to(s.installed / "node_modules")
    s.rows("CREATE TABLE done (job int, worker int)")
    s.call("create", "node boss.mjs create")
    s.expect_rows(PARTITIONS, (3,))
    for n in range(3):
        s.start(f"worker{n}", "node boss.mjs work")
    s.until("the workers", lambda: all("working" in s.log(f"worker{n}") for n in range(3)))
    for n in range(2):
        s.start(f"client{n}", f"node boss.mjs send {n * JOBS // 2} {(n + 1) * JOBS // 2} {KEYS}")
    for n in range(2):
        s.finish(f"client{n}")
    s.expect_rows("SELECT count(*) FROM pgboss.job WHERE name = 'short'", (KEYS,))
    jobs = "FROM pgboss.job WHERE name IN ('shared', 'own')"
    s.until_none(f"SELECT 1 {jobs} AND state < 'completed'")
    s.expect_rows(
        f"SELECT state::text, count(*), sum(retry_count), count(DISTINCT tableoid) {jobs} GROUP BY 1",
        ("completed", JOBS, JOBS // 10, 2),
    )
    s.expect_rows("SELECT count(*), count(DISTINCT job), count(DISTINCT worker) FROM done", (JOBS, JOBS, 3))
    s.close()  # A worker caches the names of the partitions, and would fail at a dropped one.
    s.call("drop", "node boss.mjs drop")
    s.expect_rows(PARTITIONS, (2,))
    return f"{JOBS} jobs in 2 partitions ran once each, and a third partition was dropped"
