"""A full backup and 50 incremental ones under load, then restores to 100 random moments. Nodes are killed while they run jobs."""
import os
import random
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import psycopg2

from cluster import ISO, crash, sql, start_cluster, until

ROWS, PLACE = 300, f"'{os.path.abspath('backups')}'"
DIGEST = "SELECT sum(n), md5(string_agg(x::text, '' ORDER BY id)) FROM {} x"
kills, durations, pool, writing = Counter(), {}, ThreadPoolExecutor(1), True


def write():
    while writing:
        with suppress(psycopg2.Error), closing(psycopg2.connect(ISO)) as connection:
            while writing:
                with connection, connection.cursor() as cursor:
                    for sign in "+-":
                        cursor.execute(f"UPDATE t SET n = n {sign} 1 WHERE id = {random.randint(1, ROWS)}")
                time.sleep(0.3)
        time.sleep(0.2)


def jobs():
    return dict(until(lambda: [sql(ISO, "SELECT id, state FROM isochrone.jobs WHERE kind IN ('backup', 'restore')")])[0])


def run(kind, statement, kill_at=None):
    """Runs a job to its end. kill_at: the part of its usual duration after which its node is killed."""
    before, n = jobs(), random.randint(1, 3)
    node = f"{ISO} host=127.0.0.1 port=544{n}"
    until(lambda: sql(node, "SELECT count(*) FROM t"))
    began, answer = time.time(), pool.submit(sql, node, statement + " WITH max_rate = 1")
    if kill_at is None:
        answer.result()
        durations[kind] = min(time.time() - began, 2 * durations.get(kind, 60))
        return
    time.sleep(kill_at * durations[kind])
    crash(n)
    kills[kind] += answer.exception() is not None
    until(lambda: "running" not in jobs().values())
    if len(jobs()) == len(before):
        run(kind, statement)


start_cluster()
until(lambda: sql(ISO, "CREATE TABLE t (id int PRIMARY KEY, n int, v text UNIQUE)"))
sql(ISO, f"INSERT INTO t SELECT g, 0, md5(g::text) FROM generate_series(1, {ROWS}) g")
for _ in range(4):
    threading.Thread(target=write, daemon=True).start()
for kill_at in None, 0.3, 0.6:
    run("full", f"BACKUP INTO {PLACE}", kill_at)
first = sql(ISO, "SELECT cluster_timestamp()")[0][0]
for n in range(1, 51):
    if n % 10 == 5:
        until(lambda: sql(ISO, f"ALTER TABLE t SPLIT AT VALUES ({random.randint(1, ROWS)})"))
    time.sleep(0.3)
    last = until(lambda: sql(ISO, "SELECT cluster_timestamp()"))[0][0]
    run("incremental", f"BACKUP INTO LATEST IN {PLACE}", None if n % 10 else n / 60)
writing, right = False, 0
for n in range(1, 101):
    moment = f"AS OF SYSTEM TIME {random.randrange(first, last)}"
    what, server, table = (f"DATABASE d{n}", f"{ISO} dbname=d{n}", "t") if n % 2 else (f"TABLE t AS t{n}", ISO, f"t{n}")
    run("restore", f"RESTORE {what} FROM {PLACE} {moment}", None if n % 11 else n / 110)
    restored = until(lambda: sql(server, DIGEST.format(table)))
    right += restored[0][0] == 0 and restored == until(lambda: sql(ISO, f"{DIGEST.format('t')} {moment}"))
states = Counter(jobs().values())
print(f"backups: {right} of 100 restores equal the table as of their moment; jobs {dict(states)}; statements cut by a kill {dict(kills)}")
sys.exit(right < 100 or len(states) > 1)
