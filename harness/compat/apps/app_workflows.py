"""DBOS finishes its workflows while workers and nodes are killed. PostgreSQL is not killed."""

import contextlib

import psycopg

from harness.compat.apps import app_dbos
from harness.compat.apps.app_dbos import WORKERS
from harness.compat.apps.scenario import Scenario

INSTALL = app_dbos.INSTALL
# A node's death may abort transactions or leave their outcome unknown. The results must be right anyway.
ERRORS = {"40001", "40003", "57P01", "57P03"}
WORKFLOWS, ROUNDS = 1000, 6


def await_finished(s: Scenario, count: int) -> None:
    def reached() -> bool:
        with contextlib.suppress(psycopg.OperationalError):
            return app_dbos.finished(s) >= count
        return False

    s.until(f"{count} workflows", reached)


def run(s: Scenario) -> str:
    app_dbos.prepare(s)
    if s.nodes:
        s.rows("ALTER TABLE accounts SPLIT AT VALUES (7), (14)")
    # Fill the queue first, so that the workers are never idle.
    s.close()
    s.call("client", f"python -m dbos_transfers enqueue {WORKFLOWS}")
    for name in WORKERS:
        app_dbos.start_worker(s, name)
    # Progress sets the pace, so that every kill meets running workflows, however fast the machine is.
    step = WORKFLOWS // (3 * ROUNDS + 1)
    for n in range(ROUNDS):
        worker, node = WORKERS[n % 3], n % 3 + 1
        await_finished(s, (3 * n + 1) * step)
        s.kill(worker)
        app_dbos.start_worker(s, worker)
        await_finished(s, (3 * n + 2) * step)
        if nodes := s.nodes:
            with nodes.without(node):
                await_finished(s, (3 * n + 3) * step)
    await_finished(s, WORKFLOWS)
    app_dbos.check(s, WORKFLOWS)
    resumed = s.value("SELECT count(*) FROM dbos.workflow_status WHERE recovery_attempts > 1")
    if not resumed:
        raise AssertionError("no kill interrupted a workflow")
    kills = f"{ROUNDS} kills of workers and {ROUNDS if s.nodes else 0} of nodes"
    return f"{WORKFLOWS} workflows, each step once, with {kills}; {resumed} were resumed"
