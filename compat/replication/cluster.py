"""Three nodes on fixed ports. They end with the script."""
import pathlib
import runpy
import sys
import time
from contextlib import ExitStack, closing

import psycopg2

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2]))
from harness.nodes import Cluster, fixed_port

ISO = "host=127.0.0.1,127.0.0.1,127.0.0.1 port=5441,5442,5443 user=root dbname=isochrone"
nodes, servers = Cluster(3, port=fixed_port), ExitStack()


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


def start_cluster():
    servers.enter_context(nodes)


def crash(n):
    """kill -9, and a new start."""
    nodes.kill(n)
    nodes.launch(n)


def run_script(path):
    with servers:
        runpy.run_path(path)
