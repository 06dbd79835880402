"""DBOS: three workers run workflows of two transactional steps. Two clients race to enqueue each."""

from harness.compat.apps.scenario import Scenario, expect, pypi

INSTALL = pypi("dbos==3.9.0", "sqlalchemy==2.1.10", "psycopg[binary]==3.3.11")
ERRORS: set[str] = set()
WORKFLOWS, ACCOUNTS = 100, 20
WORKERS = "worker1", "worker2", "worker3"


def prepare(s: Scenario) -> None:
    s.rows("CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL)")
    s.rows("CREATE TABLE ledger (transfer int, account int REFERENCES accounts, amount int)")
    s.rows(f"INSERT INTO accounts SELECT generate_series(0, {ACCOUNTS - 1}), 0")
    # The workers race to create DBOS's own tables.
    for name in WORKERS:
        start_worker(s, name)
    s.until("the workers", lambda: all("working\n" in s.log(name) for name in WORKERS))


def start_worker(s: Scenario, name: str) -> None:
    s.start(name, f"python -m dbos_transfers work {name}")


def finished(s: Scenario) -> int:
    return s.value("SELECT count(*) FROM dbos.workflow_status WHERE status NOT IN ('ENQUEUED', 'PENDING')")


def check(s: Scenario, workflows: int) -> None:
    s.expect_rows("SELECT status, count(*) FROM dbos.workflow_status GROUP BY 1", ("SUCCESS", workflows))
    numbers = range(1, workflows + 1)
    steps = {(n, n % ACCOUNTS, -n) for n in numbers} | {(n, n * 7 % ACCOUNTS, n) for n in numbers}
    ledger = s.rows("SELECT transfer, account, amount FROM ledger")
    expect("steps without an effect", steps - set(ledger), set())
    expect("effects", len(ledger), len(steps))
    balances = [(i, sum(amount for _, account, amount in steps if account == i)) for i in range(ACCOUNTS)]
    s.expect_rows("SELECT id, balance FROM accounts ORDER BY id", *balances)
    s.expect_rows("SELECT count(*) FROM dbos.workflow_events", (workflows,))
    s.expect_rows("SELECT count(DISTINCT executor_id) FROM dbos.workflow_status", (len(WORKERS),))


def run(s: Scenario) -> str:
    prepare(s)
    for n in range(2):
        s.start(f"client{n}", f"python -m dbos_transfers enqueue {WORKFLOWS}")
    for n in range(2):
        s.finish(f"client{n}")
    s.until("the workflows", lambda: finished(s) >= WORKFLOWS)
    check(s, WORKFLOWS)
    return f"{WORKFLOWS} workflows, each step once"
