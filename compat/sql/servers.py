"""Starts PostgreSQL 15 and Isochrone on loopback ports in a temporary directory, and asks them in the simple protocol.

Needs PostgreSQL's server (Debian: postgresql-15) and psycopg 3. ISOCHRONE_BIN names the binary.
"""
import collections, contextlib, os, select, shutil, socket, subprocess, sys, tempfile, time

from psycopg import OperationalError, pq

POSTGRES = os.environ.get("POSTGRES_BINDIR", "/usr/lib/postgresql/15/bin")
ANSWER_SECONDS_MAX = 30
FIRST_USER_OID = 10000  # Oids from here on are generated.

# `state` is None, a SQLSTATE, or "lost". Values are bytes or None.
Answer = collections.namedtuple("Answer", "state message tag names types rows", defaults=("", b"", (), (), ()))


def free_ports(n):
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(n)]


@contextlib.contextmanager
def postgres(fsync=False, options=""):
    with tempfile.TemporaryDirectory() as work:
        (port,), user = free_ports(1), "postgres" if os.getuid() == 0 else None
        if user:
            shutil.chown(work, user)

        def run(tool, *args):
            subprocess.run([f"{POSTGRES}/{tool}", "-D", "data", *args], check=True, stdout=subprocess.DEVNULL, cwd=work, user=user)

        run("initdb", "-N", "-U", "root", "-A", "trust", "-E", "UTF8", "--locale=C.UTF-8")
        run("pg_ctl", "-o", f"-p {port} -h 127.0.0.1 -k '' -c fsync={fsync} -c jit=off -c autovacuum=off -N 500 {options}", "-l", "log", "-w", "start")
        try:
            Client(port, "postgres").ask("CREATE DATABASE isochrone")
            yield port
        finally:
            run("pg_ctl", "-m", "immediate", "-w", "stop")


@contextlib.contextmanager
def isochrone():
    with tempfile.TemporaryDirectory() as work, open(work + "/log", "w") as log:
        ports = free_ports(3)
        command = [os.environ.get("ISOCHRONE_BIN", "target/release/isochrone"), "start", "--data", work + "/data"]
        command += [f"--{name}=127.0.0.1:{port}" for name, port in zip(["sql", "cluster", "http"], ports)]
        node = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            while "ready" not in open(log.name).read():
                if node.poll() is not None:
                    sys.exit("Isochrone did not start: " + open(log.name).read())
                time.sleep(0.05)
            yield ports[0]
        finally:
            node.kill()
            node.wait()
            sys.stderr.writelines(line for line in open(log.name) if "panicked" in line)


class Client:
    """One session. After a lost connection the next statement opens another."""

    def __init__(self, port, database="isochrone", zone="UTC"):
        options = f"-c timezone={zone} -c statement_timeout=10s"
        self.address = f"host=127.0.0.1 port={port} user=root dbname={database} options='{options}'".encode()
        self.connection = None

    def close(self):
        if self.connection:
            self.connection.finish()
        self.connection = None

    def ask(self, sql, copy=b""):
        self.send(sql)
        return self.answer(copy)

    def send(self, sql):
        self.connection = self.connection or pq.PGconn.connect(self.address)
        with contextlib.suppress(OperationalError):
            self.connection.send_query(sql.encode(errors="surrogateescape"))

    def answer(self, copy=b""):
        """The last result of what was sent. `copy` is the input of COPY FROM STDIN."""
        try:
            return self.read(self.connection, copy)
        except OperationalError as e:
            self.close()
            return Answer("lost", str(e))

    @staticmethod
    def read(c, copy):
        last, copied = None, []
        while True:
            while c.is_busy():
                if not select.select([c.socket], [], [], ANSWER_SECONDS_MAX)[0]:
                    raise OperationalError("no answer")
                c.consume_input()
            if (result := c.get_result()) is None:
                break
            last = result
            if result.status == pq.ExecStatus.COPY_IN:
                c.put_copy_data(copy)
                c.put_copy_end()
            elif result.status == pq.ExecStatus.COPY_OUT:
                while (line := c.get_copy_data(0))[0] > 0:
                    copied.append((bytes(line[1]),))
        if last is None or c.status != pq.ConnStatus.OK:
            raise OperationalError("the connection is lost")
        if last.status == pq.ExecStatus.FATAL_ERROR:
            return Answer(*((last.error_field(ord(field)) or b"lost").decode(errors="replace") for field in "CM"))
        columns, value = range(last.nfields), last.get_value
        rows = copied or [tuple([value(r, i) for i in columns]) for r in range(last.ntuples)]
        types = [min(last.ftype(i), FIRST_USER_OID) for i in columns]
        return Answer(None, "", last.command_status, [*map(last.fname, columns)], types, rows)


def difference(want, got, ordered):
    """How Isochrone's answer differs from PostgreSQL's, in one line, or None."""
    if want.state != got.state:
        return f"{got.state or 'no error'} {got.message}" + (f" | expected {want.state} {want.message}" if want.state else "")
    if want.rows != got.rows:
        a, b = collections.Counter(want.rows), collections.Counter(got.rows)
        if a != b:
            return f"rows {list(b - a)[:2]} | expected {list(a - b)[:2]}"
        if ordered:
            return "order of rows"
    for part in "tag", "names":
        if getattr(want, part) != getattr(got, part):
            return f"{part} {getattr(got, part)} | expected {getattr(want, part)}"
    return None
