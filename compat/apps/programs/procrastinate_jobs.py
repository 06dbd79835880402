"""A task for procrastinate. As a program, it defers the jobs from FIRST up to END."""

import os
import sys

import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=os.environ["DATABASE_URL"]))


@app.task(name="record", retry=2, pass_context=True)
async def record(context: procrastinate.JobContext, job: int) -> None:
    if job % 10 == 9 and context.job.attempts == 0:
        raise RuntimeError("every tenth job fails once")
    execute = app.connector.execute_query_async
    if context.job.lock:
        # Only the job's lock keeps this from losing an update.
        counter = int(context.job.lock)
        row = await app.connector.execute_query_one_async(
            "SELECT n FROM counters WHERE id = %(id)s", id=counter
        )
        await execute("UPDATE counters SET n = %(n)s WHERE id = %(id)s", n=row["n"] + 1, id=counter)
    await execute("INSERT INTO done VALUES (%(job)s, %(worker)s)", job=job, worker=os.getpid())


if __name__ == "__main__":
    with app.open():
        for job in range(int(sys.argv[1]), int(sys.argv[2])):
            record.configure(lock=str(job % 10) if job % 10 < 2 else None).defer(job=job)
