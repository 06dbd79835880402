"""Airflow: two schedulers, each with a local executor, share the runs of a DAG with mapped tasks."""

import shutil

from harness.compat.apps.scenario import PROGRAMS, Scenario, expect, pypi

INSTALL = pypi("apache-airflow==3.3.2", "apache-airflow-providers-postgres==7.1.2", "sqlalchemy==2.1.10")
ERRORS = {"42P01"}  # `db migrate` logs itself before the table of logs exists.
RUNS = 4
EFFECTS = "numbers", "square 1", "square 2", "square 3", "square 4", "total 30"


def run(s: Scenario) -> str:
    effects, dags = s.work / "effects", s.work / "airflow/dags"
    dags.mkdir(parents=True)
    shutil.copy(PROGRAMS / "airflow_dag.py", dags)
    s.env.update(
        EFFECTS=str(effects),
        AIRFLOW__DATABASE__SQL_ALCHEMY_CONN=s.url.replace("postgresql:", "postgresql+psycopg2:"),
        AIRFLOW__CORE__LOAD_EXAMPLES="false",
        AIRFLOW__CORE__PARALLELISM="2",
        AIRFLOW__API__HOST="127.0.0.1",
        AIRFLOW__API__BASE_URL="http://127.0.0.1:8080",
    )
    s.call("migrate", "airflow db migrate")
    s.start("api", "airflow api-server")
    s.start("processor", "airflow dag-processor")
    s.until("the DAG", lambda: s.rows("SELECT 1 FROM serialized_dag"))
    s.until_serving("http://127.0.0.1:8080/api/v2/version")
    for n in range(RUNS):
        s.call("trigger", f"airflow dags trigger squares --run-id run{n}")
    for n in range(2):
        s.start(f"scheduler{n}", "airflow scheduler --skip-serve-logs")
    s.until_none("SELECT 1 FROM dag_run WHERE state IN ('queued', 'running')")
    s.expect_rows("SELECT state, count(*) FROM dag_run GROUP BY 1", ("success", RUNS))
    want = [f"run{n} {effect}" for n in range(RUNS) for effect in EFFECTS]
    s.expect_rows("SELECT state, try_number FROM task_instance", *[("success", 1)] * len(want))
    expect("effects", sorted(effects.read_text().splitlines()), want)
    s.expect_rows("SELECT count(DISTINCT queued_by_job_id) FROM task_instance", (2,))
    return f"{RUNS} DAG runs, whose {len(want)} tasks ran once each"
