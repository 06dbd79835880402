"""A flow for Prefect. As a program, it deploys the flow and asks for COUNT runs of TASKS tasks."""

import os
import sys

from prefect import flow, task
from prefect.client.orchestration import get_client
from prefect.deployments import run_deployment


@task(tags=["limited"])
def square(run: int, n: int) -> int:
    with open(os.environ["EFFECTS"], "a") as effects:
        effects.write(f"{run} {n}\n")
    return n * n


@flow
def squares(run: int, tasks: int) -> None:
    assert square.map(run, range(tasks)).result() == [n * n for n in range(tasks)]


if __name__ == "__main__":
    with get_client(sync_client=True) as client:
        client.create_deployment(
            client.create_flow(squares),
            name="test",
            work_pool_name="pool",
            entrypoint="prefect_flows.squares",
        )
    for number in range(int(sys.argv[1])):
        run_deployment("squares/test", parameters={"run": number, "tasks": int(sys.argv[2])}, timeout=0)
