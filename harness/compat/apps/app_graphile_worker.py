"""graphile-worker: three workers run jobs, with serial queues and retries. Clients race for job keys."""

import shutil
from concurrent.futures import ThreadPoolExecutor

from harness.compat.apps.scenario import PROGRAMS, Scenario

INSTALL = "npm install --silent --ignore-scripts --prefix . graphile-worker@0.18.0"
ERRORS = {"42P01"}  # It looks for its table of migrations before it creates it.
JOBS, KEYS = 200, 10


def run(s: Scenario) -> str:
    (s.work / "tasks").mkdir()
    shutil.copy(PROGRAMS / "graphile_task.mjs", s.work / "tasks/record.mjs")
    s.call("schema", "graphile-worker --schema-only")
    s.rows("CREATE TABLE done (job int, worker int); CREATE TABLE counters (id int PRIMARY KEY, n int)")
    s.rows("INSERT INTO counters VALUES (0, 0), (1, 0)")
    for n in range(3):
        s.start(f"worker{n}", "graphile-worker --jobs 4")
    s.until("the workers", lambda: all("looking for jobs" in s.log(f"worker{n}") for n in range(3)))

    def add(job: int) -> None:
        queue = f"'{job % 10}'" if job % 10 < 2 else "NULL"
        s.rows(f"SELECT graphile_worker.add_job('record', json_build_object('job', {job}), {queue})")

    def add_with_key(n: int) -> None:
        s.rows(f"SELECT graphile_worker.add_job('later', job_key => 'key{n // 4}')")

    with ThreadPoolExecutor(4) as clients:
        list(clients.map(add, range(JOBS)))
        list(clients.map(add_with_key, range(4 * KEYS)))
    s.until_none("SELECT 1 FROM graphile_worker.jobs WHERE task_identifier = 'record'")
    s.expect_rows("SELECT count(*), count(DISTINCT job), count(DISTINCT worker) FROM done", (JOBS, JOBS, 3))
    s.expect_rows("SELECT n FROM counters", (JOBS // 10,), (JOBS // 10,))
    s.expect_rows("SELECT revision, count(*) FROM graphile_worker.jobs GROUP BY 1", (3, KEYS))
    return f"{JOBS} jobs ran once each, and {4 * KEYS} with {KEYS} keys became {KEYS}"
