#!/usr/bin/env python3
"""What must stay cheap as an application grows, on one node. Rates are also taken of PostgreSQL; both sync their commits.

    ISOCHRONE_BIN=target/release/isochrone compat/sql/scale.py children | constants | crowd | gin | tables
"""
import re, subprocess, sys, time

from servers import POSTGRES, Client, isochrone, postgres


def ask(client, sql):
    answer = client.ask(sql)
    assert answer.state is None, answer
    return answer.rows


def seconds(client, statements):
    began = time.monotonic()
    for sql in statements:
        ask(client, sql)
    return time.monotonic() - began


def rate(port, sql, mode="prepared"):
    """Statements a second of 8 clients; `:n` is from 1 to 100,000."""
    command = [f"{POSTGRES}/pgbench", "-h127.0.0.1", f"-p{port}", "-Uroot", "-nc8", "-T4", f"-M{mode}", "-f-", "isochrone"]
    out = subprocess.check_output(command, input=f"\\set n random(1, 100000)\n{sql}", text=True)
    assert "failed transactions: 0 " in out, out
    return re.search(r"tps = (\d+)", out)[1] + "/s"


def children(port, client):
    """Inserts of one row each."""
    ask(client, "CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p SELECT generate_series(1, 100000)")
    for name, key, parent in ("no foreign key", "", ":n"), ("any parent", "REFERENCES p", ":n"), ("one parent", "REFERENCES p", "1"):
        ask(client, f"DROP TABLE IF EXISTS c; CREATE TABLE c (id serial PRIMARY KEY, p int {key}); CREATE INDEX ON c (p)")
        yield f"{name} {rate(port, f'INSERT INTO c (p) VALUES ({parent})')}"


def constants(port, client):
    """Point reads with the key in the text, and as a parameter."""
    ask(client, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT generate_series(1, 100000), 0")
    for mode in "simple", "prepared":
        yield f"{mode} {rate(port, 'SELECT v FROM t WHERE id = :n', mode)}"


def crowd(port, client):
    """The longest wait of a neighbour after 200 sessions have begun to compute at once."""
    for name, value in ("rows", "i"), ("calls", "length((i::numeric ^ 2000)::text)"):
        others = [Client(port) for _ in range(200)]
        for other in others:
            ask(other, "SET statement_timeout = '1s'")
        for n, other in enumerate(others):
            other.send(f"SELECT sum({value}) FROM generate_series({n}, 1000000000) i")
        waits = [time.sleep(0.002) or seconds(client, ["SELECT 1"]) for _ in range(200)]
        for other in others:
            assert other.answer().state == "57014"
            other.close()
        yield f"{name} {max(waits) * 1000:.0f} ms"


def gin(port, client):
    """A search that matches 10 of a million rows."""
    ask(client, "CREATE TABLE t (id int PRIMARY KEY, d jsonb); CREATE INDEX ON t USING gin (d jsonb_path_ops)")
    for n in range(0, 1_000_000, 10_000):
        ask(client, f"INSERT INTO t SELECT g, jsonb_build_object('k', g % 100000) FROM generate_series({n}, {n + 9_999}) g")
    yield from (line.decode().strip() for (line,) in ask(client, """EXPLAIN ANALYZE SELECT * FROM t WHERE d @> '{"k": 7}'"""))


def tables(port, client):
    for numbers in range(100), range(100, 9_900), range(9_900, 10_000):
        took = seconds(client, (f"CREATE TABLE t{n} (id serial PRIMARY KEY, v text)" for n in numbers))
        yield f"tables {numbers.start + 1} to {numbers.stop} in {took:.2f} s"
    for sql in "ALTER TABLE t1 ADD a int", "ALTER TABLE t1 RENAME TO other", "DROP TABLE other":
        yield f"{sql} {seconds(client, [sql]) * 1000:.0f} ms"


CHECKS = {check.__name__: check for check in (children, constants, crowd, gin, tables)}
for check in map(CHECKS.__getitem__, sys.argv[1:] or sys.exit(__doc__)):
    servers = {"Isochrone": isochrone()}
    if check in (children, constants):
        servers["PostgreSQL"] = postgres(fsync=True)
    for name, server in servers.items():
        with server as port:
            print(f"{check.__name__}, {name}:", "; ".join(check(port, Client(port))), flush=True)
