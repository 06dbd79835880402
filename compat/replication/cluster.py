"""Three nodes in the current directory. They end with the script."""
import os
import subprocess
import time
from contextlib import closing

import psycopg2

BIN = os.environ["ISOCHRONE_BIN"]
ISO = "host=127.0.0.1,127.0.0.1,127.0.0.1 port=5441,5442,5443 user=root dbname=isochrone"
nodes = {}


def sql(server, text):
    with closing(psycopg2.connect(server)) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute(text)
        return cursor.fetchall() if cursor.description else True


def until(condition, seconds=120):
    deadline, error = time.time() + seconds, None
    while time.time() < deadline:
        try:
            if result := condition():
                return result
        except psycopg2.Error as e:
            error = e
        time.sleep(1)
    raise TimeoutError(error, sql(ISO, "TABLE isochrone.jobs"))


def start(n):
    ports = f"--sql 127.0.0.1:544{n} --http 127.0.0.1:844{n} --cluster 127.0.0.1:744{n}"
    command = f"start --data node{n} {ports} --join 127.0.0.1:7441,127.0.0.1:7442,127.0.0.1:7443 --stop-with-stdin"
    nodes[n] = subprocess.Popen([BIN, *command.split()], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=open(f"node{n}.log", "a"))


def start_cluster():
    for n in 1, 2, 3:
        start(n)
    until(lambda: subprocess.run([BIN, "init", "--cluster", "127.0.0.1:7441"], stdout=subprocess.DEVNULL).returncode == 0)


def crash(n):
    """kill -9, and a new start."""
    nodes[n].kill()
    nodes[n].wait()
    start(n)
