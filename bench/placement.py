#!/usr/bin/env python3
"""Placement and healing on real processes of this machine. Needs psycopg 3, pgbench and sysbench.

    BIN=target/release/isochrone bench/placement.py SCENARIO [SIZE]

    grow ROWS        one node to five, to three, to one under sysbench, with a kill -9 in each phase
    capacity ROWS    data and CPU a transaction at 3, 6 and 9 nodes, with the same load on each node
    heal ROWS        a node is killed for good
    refill ROWS      the latency of updates while a new node is filled
    failover KILLS   the leaseholder is killed; then it is drained
    hot ROWS         a hot range, before and after it has split
    idle SHARDS      CPU and memory of idle shards
    regions SAMPLES  three regions, with a proxy that delays what nodes send
"""
import contextlib, os, pathlib, re, statistics, subprocess, sys, threading, time

import psycopg

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from harness.faults import delay
from harness.nodes import BINARY, Cluster
from harness.processes import directory

os.environ.update(PGSSLMODE="disable", PGHOST="127.0.0.1", PGUSER="root", PGDATABASE="isochrone")
cluster = Cluster(0, binary=os.environ.get("BIN", BINARY))
running, kill = cluster.nodes, cluster.kill


def start(*nodes):
    for n in nodes:
        cluster.start(n)


def connect(node):
    return psycopg.connect(port=cluster.port("sql", node), autocommit=True).cursor()


def sql(text, node=None):
    cursor = connect(node or max(running))
    cursor.execute(text)
    return cursor.fetchall() if cursor.description else None


def timed(work):
    began = time.monotonic()
    work()
    return time.monotonic() - began


def until(condition, pause=0.5):
    end = time.monotonic() + 900
    while time.monotonic() < end:
        with contextlib.suppress(psycopg.Error):
            if condition():
                return
        time.sleep(pause)
    raise TimeoutError(sql("SELECT * FROM isochrone.placement"))


def settled():
    """Until nothing has moved or split for five seconds."""
    seen = []

    def same():
        seen.append(sql("SELECT shard, voters, state, bytes IS NULL FROM isochrone.placement"))
        return seen[-10:] == [seen[-1]] * 10 and not any(s.startswith(("moving", "waiting")) or new for *_, s, new in seen[-1])

    until(same)


def node_command(*words):
    cluster.operate("node", *map(str, words), node=max(running), seconds=3600)


def used():
    """CPU seconds, bytes written and resident bytes of all nodes."""
    stats = [open(f"/proc/{p.pid}/stat").read().split() for p in running.values()]
    written = sum(int(re.search(r"write_bytes: (\d+)", open(f"/proc/{p.pid}/io").read())[1]) for p in running.values())
    return sum(int(s[13]) + int(s[14]) for s in stats) / os.sysconf("SC_CLK_TCK"), written, sum(int(s[23]) for s in stats) * os.sysconf("SC_PAGESIZE")


def fill(rows, shards=None):
    """sysbench's table; with `shards`, cut by size into about so many."""
    sql("CREATE TABLE sbtest1 (id int PRIMARY KEY, k int, c char(120), pad char(60))")
    if shards:
        sql(f"SET CLUSTER SETTING range_max_bytes = {rows * 300 // shards}")
    for at in range(0, rows, 20_000):
        sql(f"INSERT INTO sbtest1 SELECT i, i, md5(i::text), '' FROM generate_series({at + 1}, {min(rows, at + 20_000)}) i")
    settled()


def pgbench(statement, rows, seconds, *more):
    """Through all nodes. Answers transactions a second, and CPU microseconds and bytes written for each."""
    with open(f"{DIR}/script", "w") as script:
        script.write(f"\\set id random(1, {rows})\n{statement};\n")
    command = ["pgbench", "-n", "-Mprepared", "-c2", f"-T{seconds}", f"-f{DIR}/script", "--max-tries=10", *more]
    before = used()
    runs = [subprocess.Popen([*command, f"-p{cluster.port('sql', n)}"], stdout=subprocess.PIPE, text=True) for n in running]
    done = sum(int(re.search(r"processed: (\d+)", run.communicate()[0])[1]) for run in runs)
    cpu, written, _ = (b - a for a, b in zip(before, used()))
    return f"{done / seconds:.0f}/s, {cpu / done * 1e6:.0f} us CPU and {written / done:.0f} bytes written each"


def grow(rows=1_000_000):
    start(1)
    fill(rows, 32)
    command = f"sysbench oltp_update_non_index --db-driver=pgsql --pgsql-host=127.0.0.1 --pgsql-port={cluster.port('sql', 1)} --pgsql-user=root " \
              f"--pgsql-db=isochrone --table-size={rows} --threads=2 --time=3600 --report-interval=1 --percentile=100 run"
    load = subprocess.Popen(["stdbuf", "-oL", *command.split()], stdout=open(f"{DIR}/load", "w"), stderr=subprocess.STDOUT)
    report = open(f"{DIR}/load")

    def phase(name, victim, work):
        thread = threading.Thread(target=work)
        thread.start()
        began = time.monotonic()
        if victim:
            until(lambda: sql("SELECT * FROM isochrone.jobs WHERE kind = 'move'"), 0.1)
            kill(victim)
            start(victim)
        thread.join()
        settled()
        lines = report.read()
        assert load.poll() is None, lines
        longest = max(map(float, re.findall(r"100%\): ([\d.]+)", lines)))
        rate = statistics.median(map(float, re.findall(r"tps: ([\d.]+)", lines)))
        replicas = [n for n, in sql("SELECT replicas FROM isochrone.nodes WHERE state = 'live'")]
        print(f"{name}: {time.monotonic() - began:.0f} s, replicas {replicas}, median {rate:.0f}/s, longest {longest:.0f} ms")

    def remove(*nodes):
        for node in nodes:
            node_command("decommission", node)
            kill(node)

    try:
        phase("one", None, lambda: None)
        phase("five", 2, lambda: start(2, 3, 4, 5))
        phase("three", 4, lambda: remove(2, 3))
        sql("SET CLUSTER SETTING num_replicas = 1")
        phase("one replica", 4, lambda: None)
        phase("one", None, lambda: remove(4, 5))
    finally:
        load.kill()
    assert sql("SELECT count(*) FROM sbtest1") == [(rows,)]


def capacity(rows=200_000):
    start(1)
    fill(rows, 32)
    for nodes in 3, 6, 9:
        start(*range(len(running) + 1, nodes + 1))
        settled()
        (most,), = sql("SELECT max(b) / (SELECT sum(bytes) FROM isochrone.placement) FROM "
                       "(SELECT sum(bytes) b FROM isochrone.placement, unnest(voters::int[]) n GROUP BY n) x")
        update = lambda: pgbench("UPDATE sbtest1 SET k = k + 1 WHERE id = :id", rows, 20, "-R60")
        update()  # rows that came by snapshot are flushed and compacted meanwhile
        print(f"{nodes} nodes: the fullest holds {most:.0%} of the data; {update()}")


def heal(rows=200_000):
    start(1, 2, 3, 4)
    fill(rows, 32)
    sql("SET CLUSTER SETTING dead_after = '10s'")
    (replicas, size), = sql("SELECT count(*), sum(bytes) FROM isochrone.placement WHERE voters ~ '2'")
    kill(2)
    took = timed(lambda: until(lambda: not sql("SELECT * FROM isochrone.shards WHERE replicas ~ '2'"), 0.1))
    print(f"{replicas} replicas, {size / 2**20:.0f} MB: whole {took - 10:.1f} s after dead_after")


def refill(rows=600_000, turns=7):
    """Each turn is compared with the seconds before and after it, since a machine's speed drifts."""
    start(1, 2, 3)
    fill(rows, 32)
    cursor, ratios = connect(1), []

    def updates(goes_on):
        times = []
        while not times or goes_on():
            times += [timed(lambda: cursor.execute("UPDATE sbtest1 SET k = k + 1 WHERE id = %s", [i])) for i in range(1, rows, rows // 50)]
        return times

    def for_seconds(seconds):
        end = time.monotonic() + seconds
        return updates(lambda: time.monotonic() < end)

    for node in range(4, 4 + turns):
        replicas = lambda: cursor.execute(f"SELECT replicas FROM isochrone.nodes WHERE node = {node}").fetchone()[0]
        share = 0.9 * 3 / 4 * len(sql("SELECT * FROM isochrone.shards"))
        usual = for_seconds(3)
        start(node)
        until(replicas, 0.05)
        during = updates(lambda: replicas() < share)
        settled()
        usual += for_seconds(3)
        slow, fast = (statistics.quantiles(times, n=100) for times in (during, usual))
        ratios.append((slow[49] / fast[49], slow[98] / fast[98]))
        print(f"node {node} is filled during {len(during)} updates: p50 {ratios[-1][0]:.2f} times, p99 {ratios[-1][1]:.2f} times")
        node_command("decommission", node)
        kill(node)
        settled()
    print("medians: p50 {:.2f} times, p99 {:.2f} times".format(*map(statistics.median, zip(*ratios))))


def resumed(cursor):
    return timed(lambda: until(lambda: cursor.execute("UPDATE sbtest1 SET k = k + 1 WHERE id = 1"), 0.01))


def failover(kills=100):
    start(1, 2, 3)
    fill(1)
    leader = lambda: sql("SELECT leader FROM isochrone.shards WHERE shard = 2")[0][0]
    times, drains = [], []
    for _ in range(kills):
        until(leader)
        victim = leader()
        cursor = connect(victim % 3 + 1)
        resumed(cursor)
        kill(victim)
        times.append(resumed(cursor))
        start(victim)
        time.sleep(1)  # for so long a node that has started votes for nobody
    for _ in range(5):
        node = leader()
        drains.append(timed(lambda: node_command("drain", node)))
        node_command("recommission", node)
        time.sleep(1)
    times.sort()
    print(f"{kills} kills: writes resume after p50 {times[kills // 2]:.2f} s, p99 {times[kills * 99 // 100]:.2f} s; drains take {[round(d * 1e3) for d in drains]} ms")


def hot(rows=10_000):
    start(1, 2, 3)
    fill(rows)
    leaders = lambda: [n for n, in sql("SELECT leader FROM isochrone.placement WHERE shard > 1")]
    read = lambda seconds: pgbench("SELECT c FROM sbtest1 WHERE id = :id", rows, seconds)
    sql("SET CLUSTER SETTING split_load = 0")
    print("hot range:", read(8), "leaders", leaders())
    sql("RESET CLUSTER SETTING split_load")
    read(25)
    print("hot range:", read(8), "leaders", leaders())
    sql("CREATE TABLE log (id bigserial PRIMARY KEY, v text)")
    for size in "128MB", "1MB":
        sql(f"ALTER TABLE log CONFIGURE ZONE USING range_max_bytes = '{size}'")
        print(f"ascending keys, {size}:", pgbench("INSERT INTO log (v) VALUES (repeat('x', 200))", 1, 8), "leaders", leaders())


def idle(shards=10_000):
    def look(seconds):
        before = used()
        time.sleep(seconds)
        return (used()[0] - before[0]) / seconds / 3, used()[2] / 3

    start(1, 2, 3)
    fill(1)
    cpu, memory = look(10)
    for at in range(0, shards, 100):
        sql("ALTER TABLE sbtest1 SPLIT AT VALUES " + ",".join(f"({i + 2})" for i in range(at, at + 100)))
    until(lambda: sql("SELECT max(leaders) - min(leaders) < 2 FROM isochrone.nodes") == [(True,)], 10)
    time.sleep(80)
    after = look(60)
    print(f"a node with 2 shards: {cpu:.2%} of a core; with {shards} more: {after[0]:.2%}, and {(after[1] - memory) / shards / 1024:.1f} KiB each")


def regions(samples=11):
    for n in 1, 2, 3:
        delay(cluster.port("proxy", n), cluster.port("cluster", n), lambda _: 0.05)
        cluster.flags = ["--advertise", cluster.address("proxy", n), "--locality", f"region=r{n}"]
        start(n)
    sql("SET CLUSTER SETTING lease_preferences = '[[+region=r1]]'")
    fill(2)
    write, read = "UPDATE sbtest1 SET k = k + 1 WHERE id = 2", "SELECT k FROM sbtest1 WHERE id = 2"
    old = read.replace("WHERE", "AS OF SYSTEM TIME '-2s' WHERE")
    for consistency, statement in ("causal", write), ("external", write), ("causal", read), ("external", read), ("causal", old):
        medians = []
        for cursor in connect(1), connect(3):
            cursor.execute(f"SET transaction_consistency = '{consistency}'")
            medians.append(round(1e3 * statistics.median(timed(lambda: cursor.execute(statement)) for _ in range(samples))))
        print(f"{consistency}, {statement}: near and far {medians} ms")
    cursor = connect(3)
    sql(write, 1)
    kill(1)
    print(f"the leaders' region is lost: writes resume after {resumed(cursor):.1f} s")
    assert sql(read) == [(3 + 4 * samples,)]


if __name__ == "__main__":
    scenarios = {f.__name__: f for f in (grow, capacity, heal, refill, failover, hot, idle, regions)}
    if sys.argv[1:2] == [] or sys.argv[1] not in scenarios:
        sys.exit(__doc__)
    with directory(keep=True) as DIR:
        cluster.work = DIR
        with cluster:
            scenarios[sys.argv[1]](*map(int, sys.argv[2:]))
