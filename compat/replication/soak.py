"""Three nodes and a PostgreSQL follow each other under load, kills and splits. Started by run.sh."""
import random
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import psycopg2
from psycopg2.extras import LogicalReplicationConnection

from cluster import ISO, crash, servers, sql, start_cluster, until
from harness.postgres import POSTGRES, primary

SECONDS, ROWS = int(sys.argv[1]), int(sys.argv[2]) // 8
PG = "host=127.0.0.1 port=5440 user=root password=soak dbname=postgres"
SIDES = {"ours": (ISO, PG), "theirs": (PG, ISO)}  # by schema: publisher, subscriber
PEEK_ABSENT = "SELECT data FROM pg_logical_slot_peek_changes('absent', NULL, 1)"
score = {}


def digest(server, schema):
    """The sum of all balances, and a hash of all rows."""
    rows = " UNION ALL ".join(f"SELECT {t} t, * FROM {schema}.t{t}" for t in range(8))
    return sql(server, f"SELECT sum(n), md5(string_agg(x::text, '' ORDER BY t, id)) FROM ({rows}) x")[0]


def write(schema):
    commits = 0
    while time.time() < end:
        with suppress(psycopg2.Error), closing(psycopg2.connect(SIDES[schema][0])) as connection:
            while time.time() < end:
                with connection, connection.cursor() as cursor:
                    for sign in "+-":
                        cursor.execute(f"UPDATE {schema}.t{random.randrange(8)} SET n = n {sign} 1 WHERE id = {random.randint(1, ROWS)}")
                commits += 1
                time.sleep(0.25)
        time.sleep(0.2)
    return commits


servers.enter_context(primary("-F -c wal_level=logical -c wal_retrieve_retry_interval=500", locale="C.UTF-8", port=5440, password="soak"))
start_cluster()
until(lambda: sql(ISO, "CREATE TABLE t (id int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t"))

with closing(psycopg2.connect(ISO, connection_factory=LogicalReplicationConnection)) as connection:
    cursor = connection.cursor()
    cursor.create_replication_slot("python", output_plugin="test_decoding")
    cursor.create_replication_slot("recvlogical", output_plugin="test_decoding")
    cursor.create_replication_slot("node", output_plugin="pgoutput")
    cursor.start_replication("python", decode=True)
    sql(ISO, "INSERT INTO t VALUES (7)")
    score["psycopg2"] = [until(cursor.read_message).payload for _ in range(3)][1] == "table public.t: INSERT: id[integer]:7"
lsn = sql(ISO, "SELECT pg_current_wal_lsn()")[0][0]
received = subprocess.check_output([POSTGRES / "pg_recvlogical", "-d", ISO, "-S", "recvlogical", "--start", "-E", lsn, "-f", "-"], timeout=60)
score["pg_recvlogical"] = b"INSERT: id[integer]:7" in received
score["pg-logical-replication"] = 7 == subprocess.run(["node", "-e", """
    const { LogicalReplicationService, PgoutputPlugin } = require('pg-logical-replication');
    const service = new LogicalReplicationService({ host: '127.0.0.1', port: 5441, user: 'root', database: 'isochrone' });
    service.on('data', (_, message) => message.tag == 'insert' && process.exit(message.new.id));
    service.subscribe(new PgoutputPlugin({ protoVersion: 1, publicationNames: ['p'] }), 'node');"""], timeout=60).returncode
sql(ISO, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
sql(ISO, "SET max_slot_retention = '1s'; SELECT pg_create_logical_replication_slot('absent', 'test_decoding')")
sql(ISO, "INSERT INTO t VALUES (8)")
sql(ISO, "DROP TABLE t")

for schema, (publisher, subscriber) in SIDES.items():
    for server in publisher, subscriber:
        sql(server, f"CREATE SCHEMA {schema};" + "".join(f"CREATE TABLE {schema}.t{t} (id int PRIMARY KEY, n int);" for t in range(8)))
    for t in range(8):
        sql(publisher, f"INSERT INTO {schema}.t{t} SELECT generate_series(1, {ROWS}), 0")
    sql(publisher, f"CREATE PUBLICATION {schema} FOR TABLES IN SCHEMA {schema}")
end, kills = time.time() + SECONDS, 0
with ThreadPoolExecutor(16) as pool:
    work = [pool.submit(write, schema) for schema in list(SIDES) * 8]
    for schema, (publisher, subscriber) in SIDES.items():
        sql(subscriber, f"CREATE SUBSCRIPTION {schema} CONNECTION '{publisher}' PUBLICATION {schema}")
    while time.time() < end:
        time.sleep(random.uniform(5, 20))
        for schema in SIDES:
            until(lambda: sql(ISO, f"ALTER TABLE {schema}.t{random.randrange(8)} SPLIT AT VALUES ({random.randint(1, ROWS)})"))
        crash(kills % 3 + 1)
        kills += 1
for schema in SIDES:
    score[f"{schema} equal"] = until(lambda: digest(ISO, schema) == digest(PG, schema))


def is_told():
    try:
        sql(ISO, PEEK_ABSENT)
    except psycopg2.errors.ObjectNotInPrerequisiteState as e:
        return "changes are gone" in str(e)


# A slot past its limit can read its journal, even of a purged table, until a shard collects its position.
until(lambda: sql(ISO, "PURGE DROPPED TABLES") is not None)
changes = until(lambda: sql(ISO, PEEK_ABSENT))
score["an absent consumer misses nothing"] = ("table public.t: INSERT: id[integer]:8",) in changes
until(lambda: sql(ISO, "ALTER TABLE ours.t0 CONFIGURE ZONE USING gc.ttlseconds = 1"))
score["an absent consumer is told"] = until(is_told)
print(f"replication: {sum(score.values())} of {len(score)}, {sum(w.result() for w in work)} commits, {kills} kills: {score}")
sys.exit(not all(score.values()))
