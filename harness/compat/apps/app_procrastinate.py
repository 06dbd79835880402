"""procrastinate: three workers run jobs that two clients defer, some with locks and some with a retry."""

from harness.compat.apps.scenario import Scenario, pypi

INSTALL = pypi("procrastinate==3.10.0", "psycopg[binary]==3.3.11")
ERRORS: set[str] = set()
JOBS = 200


def run(s: Scenario) -> str:
    s.env["PROCRASTINATE_APP"] = "procrastinate_jobs.app"
    s.call("schema", "procrastinate schema --apply")
    s.rows("CREATE TABLE done (job int, worker int); CREATE TABLE counters (id int PRIMARY KEY, n int)")
    s.rows("INSERT INTO counters VALUES (0, 0), (1, 0)")
    for n in range(3):
        s.start(f"worker{n}", "procrastinate worker --concurrency 4")
    s.until("the workers", lambda: s.value("SELECT count(*) FROM procrastinate_workers") == 3)
    for n in range(2):
        s.start(f"client{n}", f"python -m procrastinate_jobs {n * JOBS // 2} {(n + 1) * JOBS // 2}")
    for n in range(2):
        s.finish(f"client{n}")
    s.until_none("SELECT 1 FROM procrastinate_jobs WHERE status IN ('todo', 'doing')")
    s.expect_rows("SELECT status::text, count(*) FROM procrastinate_jobs GROUP BY 1", ("succeeded", JOBS))
    s.expect_rows("SELECT sum(attempts) FROM procrastinate_jobs", (JOBS + JOBS // 10,))
    s.expect_rows("SELECT count(*), count(DISTINCT job), count(DISTINCT worker) FROM done", (JOBS, JOBS, 3))
    s.expect_rows("SELECT n FROM counters", (JOBS // 10,), (JOBS // 10,))
    return f"{JOBS} jobs ran once each"
