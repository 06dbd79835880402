#!/usr/bin/env python3
"""Drivers over TLS and SCRAM: the own tests of tokio-postgres and node-postgres, and logins and cancels of psycopg 3 and pgjdbc.

    ISOCHRONE_BIN=target/release/isochrone compat/drivers/tls.py [WORK_DIRECTORY]

Needs root, OpenSSL's headers, psycopg with libpq 17 and Debian's libpostgresql-jdbc-java. Tests run with loopback only.
"""
import contextlib, json, os, re, subprocess, sys, tempfile, threading
from pathlib import Path

import psycopg
from run import Node, Tokio, outcome, sh
from harness.namespaces import isolated
from harness.nodes import Cluster, default_port

HERE = Path(__file__).resolve()
NODE_TESTS = "client/ssl client/sasl-scram connection-pool/tls gh-issues/2085 gh-issues/2303 gh-issues/2307".split()


class NativeTls:
    """The TLS tests of tokio-postgres are in this crate. They have the authority compiled in."""

    def fetch(self):
        sh("""cargo info -q postgres-native-tls@0.5.3
            cp -r "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/postgres-native-tls-0.5.3/. .
            echo '[workspace]' >>Cargo.toml
            mkdir -p ../test; cp ../certs/ca.crt ../test/server.crt""")
        build = [os.environ.get("CARGO", "cargo"), "test", "--lib", "--no-run", "--message-format=json", "--manifest-path", os.path.abspath("Cargo.toml")]
        os.symlink(next(filter(None, (json.loads(m).get("executable") for m in subprocess.check_output(build).splitlines()))), "suite")


def tokio_postgres():
    for suite, words in [("Tokio/suite", "password"), ("NativeTls/suite", "")]:
        for name in re.findall(r"(\S+): test", subprocess.check_output([suite, "--list", words], text=True)):
            yield outcome(suite, "--exact", name)


def node_postgres():
    for name in NODE_TESTS:
        login = "PGUSER=cert_user PGSSLCERT=cert_user.crt PGSSLKEY=cert_user.key" if "tls" in name else "PGUSER=scram_user PGPASSWORD=password"
        options = "PG_CLIENT_CERT_TEST=1 SCRAM_TEST_PGUSER=scram_user SCRAM_TEST_PGPASSWORD=password"
        yield outcome("env", *login.split(), *options.split(), "node", f"Node/node_modules/pg/test/integration/{name}-tests.js")


def psycopg_3():
    scram = "user=scram_user password=password channel_binding=require "
    for login in [scram, scram + "sslnegotiation=direct", scram + "ssl_max_protocol_version=TLSv1.2", "user=cert_user sslcert=cert_user.crt sslkey=cert_user.key"]:
        with psycopg.connect(login, sslmode="verify-full", autocommit=True) as client:
            threading.Timer(1, client.cancel_safe).start()  # Over TLS, as the session is.
            try:
                client.execute("select pg_sleep(20)")
                yield "not cancelled: " + login
            except psycopg.errors.QueryCanceled:
                yield None


def pgjdbc():
    yield outcome("java", "-cp", "/usr/share/java/postgresql.jar", HERE.with_name("Tls.java"))


def score():
    os.environ.update(PGHOST="localhost", PGPORT="5433", PGDATABASE="postgres", PGSSLROOTCERT="certs/ca.crt")
    with Cluster(flags=["--certs=certs"], port=default_port):
        with psycopg.connect("user=root") as root:
            root.execute("create user postgres; create user ssl_user")
            for kind in ["pass", "md5", "scram", "cert"]:
                root.execute(f"create user {kind}_user password 'password'")
        results = {driver.__name__: list(driver()) for driver in [tokio_postgres, node_postgres, psycopg_3, pgjdbc]}
    print(", ".join(f"{name}: {found.count(None)} of {len(found)}" for name, found in results.items()))
    sys.exit("\n".join(f or "timed out" for found in results.values() for f in found if f is not None) or None)


if sys.argv[1:] == ["--isolated"]:
    score()
os.environ["ISOCHRONE_BIN"] = os.path.abspath(os.environ.get("ISOCHRONE_BIN", "target/release/isochrone"))
with tempfile.TemporaryDirectory() as temporary, contextlib.chdir((sys.argv[1:] or [temporary])[0]):
    sh('[ -e certs ] || { "$ISOCHRONE_BIN" cert authority certs; "$ISOCHRONE_BIN" cert client cert_user --certs certs; }')
    for suite in [Tokio, NativeTls, Node]:
        os.makedirs(suite.__name__, exist_ok=True)
        with contextlib.chdir(suite.__name__):
            if not os.path.exists("fetched"):
                suite().fetch()
                Path("fetched").touch()
    sys.exit(isolated(HERE, "--isolated"))
