"""Prefect: a server and two workers run a deployment, whose tasks share a concurrency limit."""

from harness.compat.apps.scenario import Scenario, expect, pypi

INSTALL = pypi("prefect==3.9.8", "sqlalchemy==2.1.10", "asyncpg==0.32.0")
ERRORS: set[str] = set()
RUNS, TASKS = 4, 10
API = "http://127.0.0.1:4200/api"


def run(s: Scenario) -> str:
    effects = s.work / "effects"
    s.env.update(
        EFFECTS=str(effects),
        PREFECT_API_URL=API,
        PREFECT_SERVER_DATABASE_CONNECTION_URL=s.url.replace("postgresql:", "postgresql+asyncpg:"),
        PREFECT_SERVER_ANALYTICS_ENABLED="false",
        PREFECT_SERVER_UI_ENABLED="false",
        PREFECT_SERVER_TASKS_TAG_CONCURRENCY_SLOT_WAIT_SECONDS="1",
        PREFECT_WORKER_QUERY_SECONDS="2",
    )
    s.call("migrate", "prefect server database upgrade --yes")
    s.start("server", "prefect server start")
    s.until_serving(f"{API}/health")
    s.call("pool", "prefect work-pool create pool --type process")
    s.call("limit", "prefect concurrency-limit create limited 4")
    s.call("deploy", f"python -m prefect_flows {RUNS} {TASKS}")
    for n in range(2):
        s.start(f"worker{n}", f"prefect worker start --pool pool --name worker{n} --limit 1")
    ended = "state_type IN ('COMPLETED', 'FAILED', 'CRASHED')"
    s.until("the flow runs", lambda: s.value(f"SELECT count(*) FROM flow_run WHERE {ended}") == RUNS)
    s.expect_rows("SELECT state_name, run_count FROM flow_run", *[("Completed", 1)] * RUNS)
    want = [f"{run} {n}" for run in range(RUNS) for n in range(TASKS)]
    expect("effects", sorted(effects.read_text().splitlines()), sorted(want))
    # The server records task runs in the background.
    s.until("the task runs", lambda: s.value(f"SELECT count(*) FROM task_run WHERE {ended}") >= len(want))
    s.expect_rows("SELECT state_name, count(*) FROM task_run GROUP BY 1", ("Completed", len(want)))
    s.expect_rows("SELECT active_slots FROM concurrency_limit_v2", (0,))
    return f"{RUNS} flow runs, whose {len(want)} tasks ran once each"
