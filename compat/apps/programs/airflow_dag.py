"""A DAG for Airflow: one task fans out to four, and another adds up their results."""

import os

from airflow.sdk import dag, get_current_context, task


def record(effect: str) -> None:
    with open(os.environ["EFFECTS"], "a") as effects:
        effects.write(f"{get_current_context()['run_id']} {effect}\n")


@task
def numbers() -> list[int]:
    record("numbers")
    return [1, 2, 3, 4]


@task
def square(n: int) -> int:
    record(f"square {n}")
    return n * n


@task
def total(values: list[int]) -> None:
    record(f"total {sum(values)}")


@dag(schedule=None, is_paused_upon_creation=False)
def squares() -> None:
    total(square.expand(n=numbers()))


squares()
