"""PostgreSQL and Isochrone as the comparisons configure them, and a client that asks them in the simple protocol.

Needs PostgreSQL's server (Debian: postgresql-15) and psycopg 3. ISOCHRONE_BIN names the binary,
and POSTGRES_VERSION another version than 15 for both servers.
"""
import collections, contextlib, pathlib, select, sys

from psycopg import OperationalError, pq

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2]))
from harness.nodes import Cluster
from harness.postgres import POSTGRES, primary

ANSWER_SECONDS_MAX = 30
FIRST_USER_OID = 10000  # Oids from here on are generated.

# `state` is None, a SQLSTATE, or "lost". Values are bytes or None.
Answer = collections.namedtuple("Answer", "state message tag names types rows", defaults=("", b"", (), (), ()))


@contextlib.contextmanager
def postgres(fsync=False, options="", port=0):
    with primary(f"-c fsync={fsync} -c jit=off -c autovacuum=off -N 500 {options}", locale="C.UTF-8", port=port) as server:
        Client(server.port, "postgres").ask("CREATE DATABASE isochrone")
        yield server.port


@contextlib.contextmanager
def isochrone(**options):
    with Cluster(**options) as node:
        yield node.ports()[0]


@contextlib.contextmanager
def cluster(size):
    with Cluster(size, ["--memory=1GB"]) as nodes:
        yield nodes.ports()


class Client:
    """One session. After a lost connection the next statement opens another."""

    def __init__(self, port, database="isochrone", zone="UTC"):
        options = f"-c timezone={zone} -c statement_timeout=10s"
        # Only Isochrone would offer TLS, which would count against it in measurements.
        target = f"host=127.0.0.1 port={port} user=root dbname={database} sslmode=disable"
        self.address = f"{target} options='{options}'".encode()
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
