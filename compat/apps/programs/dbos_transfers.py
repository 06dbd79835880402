"""Transfers between accounts, as DBOS workflows. The commands are `work NAME` and `enqueue COUNT`."""

import os
import sys
import threading

from dbos import DBOS, DBOSClient, SQLAlchemyDatasource
from sqlalchemy import Engine, ExceptionContext, event, text

URL = os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:")
ACCOUNTS = 20


@event.listens_for(Engine, "handle_error")
def retry_after_failover(context: ExceptionContext) -> None:
    """DBOS retries its own transactions after a lost connection, but not after these errors."""
    if getattr(context.original_exception, "sqlstate", None) in ("40001", "40003"):
        context.is_disconnect = True


bank = SQLAlchemyDatasource.create(URL)


@bank.transaction(isolation_level="READ COMMITTED")
def book(number: int, account: int, amount: int) -> None:
    # Neither statement is idempotent: a step that ran twice would show in both tables.
    session, values = bank.sql_session(), {"number": number, "account": account, "amount": amount}
    session.execute(text("UPDATE accounts SET balance = balance + :amount WHERE id = :account"), values)
    session.execute(text("INSERT INTO ledger VALUES (:number, :account, :amount)"), values)


@DBOS.workflow(name="transfer")
def transfer(number: int) -> None:
    book(number, number % ACCOUNTS, -number)
    DBOS.set_event("withdrawn", number)
    book(number, number * 7 % ACCOUNTS, number)


def work(name: str) -> None:
    DBOS(config={"name": "bank", "system_database_url": URL, "executor_id": name, "application_version": "1"})
    DBOS.launch()
    DBOS.register_queue("transfers", worker_concurrency=4, polling_interval_sec=0.2)
    print("working", flush=True)
    threading.Event().wait()


def enqueue(count: int) -> None:
    client = DBOSClient(system_database_url=URL)
    for n in range(1, count + 1):
        client.enqueue({"queue_name": "transfers", "workflow_name": "transfer", "workflow_id": str(n)}, n)
    client.destroy()


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["work", name]:
            work(name)
        case ["enqueue", count]:
            enqueue(int(count))
        case _:
            sys.exit(__doc__)
