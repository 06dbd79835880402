#!/usr/bin/env python3
"""Runs a driver's own tests on PostgreSQL 15 and on Isochrone, and prints how many of PostgreSQL's passes Isochrone passes.

    ISOCHRONE_BIN=target/release/isochrone compat/drivers/run.py asyncpg | psycopg | psycopg2 | node-postgres | tokio-postgres

The suite is fetched first. Servers and tests then run in a network namespace that has loopback only, which needs root.
"""
import argparse, glob, json, os, re, subprocess, sys, tempfile
from pathlib import Path
from xml.etree import ElementTree

HERE = Path(__file__).resolve()
sys.path.insert(0, str(HERE.parent.parent / "sql"))
import servers
from harness.namespaces import isolated
from harness.nodes import default_port

TEST_SECONDS_MAX = 30
PORT = 5433  # tokio-postgres knows no other.
DEBIAN_SOURCE = HERE.parent.parent / "debian_source.sh"
PYTEST = "pytest==8.4.2 pytest-timeout==2.4.0"


def sh(script):
    subprocess.run(["sh", "-ec", script], check=True, stdout=sys.stderr)


def outcome(*command):
    """None if the command succeeds, else its output."""
    done = subprocess.run(["timeout", str(TEST_SECONDS_MAX), *command], capture_output=True, text=True, errors="replace")
    return done.stdout + done.stderr if done.returncode else None


class Python:
    """Tests from the source package, run against the wheel of the same version."""

    def __init__(self, source, wheel, version, *options):
        self.source, self.wheel, self.version, self.options = source, wheel, version, options

    def fetch(self):
        sh(f"""pip -q install --target lib {PYTEST} distro==1.9.0 {self.wheel}=={self.version}
            pip -q download --no-deps --no-binary {self.source} {self.source}=={self.version}
            tar xf {self.source}-*.tar.gz --strip-components 1 {self.source}-{self.version}/tests""")

    def run(self):
        # With other tracebacks pytest parses the source, which can end a run of Python 3.11 with a SystemError.
        command = [sys.executable, "-m", "pytest", "tests", f"--timeout={TEST_SECONDS_MAX}", "--tb=native", "--junitxml=out.xml"]
        env = dict(os.environ, PYTHONPATH=os.path.abspath("lib"), PSYCOPG2_TESTDB="postgres", PSYCOPG2_TEST_FAST="1",
                   PSYCOPG_TEST_DSN="dbname=postgres")
        Path("out.xml").unlink(missing_ok=True)
        subprocess.run([*command, *self.options], env=env, capture_output=True)
        for case in ElementTree.parse("out.xml").iter("testcase"):
            yield f"{case.get('classname')}.{case.get('name')}", "".join(f"{c.get('message')}\n{c.text}" for c in case) or None


class Psycopg(Python):
    """Its packages have no tests, so they come from Debian's sources."""

    def fetch(self):
        sh(f"""pip -q install --target lib {PYTEST} anyio==4.17.0 '{self.wheel}=={self.version}'
            source=$('{DEBIAN_SOURCE}' trixie {self.source})
            cp -r "$source/tests" .""")


class Node:
    """The integration tests; each file counts as one. npm's package has no tests, so they come from Debian's sources."""

    def fetch(self):
        sh(f"""source=$('{DEBIAN_SOURCE}' trixie node-postgres)/packages/pg
            npm install --silent --ignore-scripts --prefix . pg@8.14.1 async@2.6.4 bluebird@3.7.2 co@4.6.0 pg-copy-streams@0.3.0
            cp -r "$source/test" "$source/script" node_modules/pg""")

    def run(self):
        outcome("node", "node_modules/pg/script/create-test-tables.js")
        for file in sorted(glob.glob("node_modules/pg/test/integration/**/*-tests.js", recursive=True)):
            yield file, outcome("node", file)


class Tokio:
    """The crate's tests with its default features, built without the libraries that only other features need."""

    MANIFEST = """workspace = {}
        package = { name = "suite", edition = "2021" }
        profile.dev.debug = false
        [dependencies]
        tokio-postgres = "=0.7.18"
        tokio = { version = "1", features = ["macros", "net", "rt", "time"] }
        futures-util = { version = "0.3", default-features = false, features = ["async-await-macro"] }
        futures-channel = "0.3"
        postgres-types = "0.2"
        pin-project-lite = "0.2"
        bytes = "1"
        [features]
        default = ["runtime"]
        runtime = []"""

    def fetch(self):
        def cargo(*args):
            return subprocess.check_output([os.environ.get("CARGO", "cargo"), *args, "--manifest-path", os.path.abspath("Cargo.toml")])

        Path("Cargo.toml").write_text(self.MANIFEST)
        sh("mkdir -p src; touch src/lib.rs")
        packages = json.loads(cargo("metadata", "--format-version=1"))["packages"]
        crate = next(Path(p["manifest_path"]).parent for p in packages if p["name"] == "tokio-postgres")
        sh(f"cp -r '{crate}/tests' .")
        messages = map(json.loads, cargo("test", "--test", "test", "--no-run", "--message-format=json").splitlines())
        os.symlink(next(m["executable"] for m in messages if m.get("executable")), "suite")

    def run(self):
        for name in re.findall(r"(\S+): test", subprocess.check_output(["./suite", "--list"], text=True)):
            yield name, outcome("./suite", "--exact", name)


SUITES = {
    "asyncpg": Python("asyncpg", "asyncpg", "0.30.0", "--ignore=tests/test__sourcecode.py"),
    # The six tests `errors_raised_on` fail if an error arrives before the client's next call, also from PostgreSQL.
    "psycopg": Psycopg("psycopg3", "psycopg[binary]", "3.2.6", "-m", "not slow", "--ignore=tests/pool", "--ignore=tests/crdb",
                       "-k", "not test_errors_raised_on"),
    "psycopg2": Python("psycopg2", "psycopg2-binary", "2.9.13", "-k", "not test_suite"),
    "node-postgres": Node(),
    "tokio-postgres": Tokio(),
}


def results(suite, server, port):
    with server(port=port):
        client = servers.Client(PORT, "postgres")
        client.ask("CREATE ROLE postgres SUPERUSER LOGIN")
        client.ask("CREATE EXTENSION citext")
        client.close()
        Path(server.__name__ + ".json").write_text(json.dumps(dict(suite.run())))


def score(name):
    os.environ.update(PGHOST="127.0.0.1", PGPORT=str(PORT), PGUSER="postgres", PGDATABASE="postgres", PGTESTNOSSL="1")
    if not os.path.exists("postgres.json"):
        results(SUITES[name], servers.postgres, PORT)
    results(SUITES[name], servers.isochrone, default_port)
    want, got = (json.loads(Path(server + ".json").read_text()) for server in ("postgres", "isochrone"))
    passes = [test for test, failure in want.items() if failure is None]
    failures = {test: why for test in passes if (why := got.get(test, "not run")) is not None}
    for test, why in failures.items():
        print(f"  {test}: {' '.join(why.split()) or 'timed out':.200}")
    print(f"{name}: {len(passes) - len(failures)} of the {len(passes)} that PostgreSQL passes")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("suite", choices=SUITES)
    parser.add_argument("--work", help="keeps the suite and the results (isochrone.json, postgres.json) here")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.isolated:
        return score(args.suite)
    os.environ["ISOCHRONE_BIN"] = os.path.abspath(os.environ.get("ISOCHRONE_BIN", "target/release/isochrone"))
    with tempfile.TemporaryDirectory() as temporary:
        os.makedirs(args.work or temporary, exist_ok=True)
        os.chdir(args.work or temporary)
        if not os.path.exists("fetched"):
            SUITES[args.suite].fetch()
            Path("fetched").touch()
        sys.exit(isolated(HERE, args.suite, "--isolated"))


if __name__ == "__main__":
    main()
