#!/usr/bin/env python3
"""Runs ORMs and their test suites, as their registries have them, against a new node. Prints one line for each.

    ISOCHRONE_BIN=target/release/isochrone compat/orms/run.py [--postgres] [--keep DIR] NAME.. [-- ARGUMENT..]

Needs psycopg 3, and pip or npm; rails and jdbc use Debian's ruby-activerecord, ruby-pg and libpostgresql-jdbc-java.
With --keep, what was fetched and the logs stay in DIR, and later runs need no network.
--postgres runs against PostgreSQL 15 instead. Arguments go to the suite's own runner.
The runs have only loopback. The two suites print a score, and fail only if they have none.
"""
import argparse, os, pathlib, re, shutil, subprocess, sys, tempfile

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "sql"))
import servers
from harness.namespaces import IS_ISOLATED, isolated

DJANGO, SQLALCHEMY = "5.2.20", "2.0.59"
PINNED = f"django=={DJANGO} sqlalchemy=={SQLALCHEMY}"
# What must be there, and the command that fetches it.
FETCH = {
    "venv": f"python3 -m venv venv && venv/bin/pip -q install {PINNED} alembic==1.20.1 'psycopg[binary]==3.3.11' pytest==8.4.2",
    "src": f"venv/bin/pip -q download -d src --no-deps --no-binary django,sqlalchemy {PINNED} && cat src/*.gz | tar -xzi -C src",
    "node_modules": "npm install --silent --ignore-scripts --prefix . sequelize@6.37.8 typeorm@0.3.31 drizzle-orm@0.45.4"
    " drizzle-kit@0.31.11 pg@8.23.1 reflect-metadata@0.2.2 prisma@6.16.3 @prisma/adapter-pg@6.16.3",
}
DJANGO_SAMPLE = """aggregation annotations basic bulk_create db_functions expressions expressions_window indexes
    inspectdb introspection lookup migrations.test_operations model_fields queries schema transactions update""".split()
# What each needs, and its command.
RUNS = {
    "django": ("venv", "venv/bin/python django_site.py"),
    "alembic": ("venv", "venv/bin/python alembic_upgrade.py"),
    "sequelize": ("node_modules", "node sequelize.mjs"),
    "typeorm": ("node_modules", "node typeorm.mjs"),
    "drizzle": ("node_modules", "node drizzle.mjs"),
    "prisma": ("node_modules", "export CHECKPOINT_DISABLE=1; p='node_modules/.bin/prisma db'; $p push --skip-generate && $p pull --print && $p push --skip-generate | grep 'already in sync'"),
    "rails": ("", "ruby rails.rb"),
    "jdbc": ("", "java -cp /usr/share/java/postgresql.jar Metadata.java"),
    "django-suite": ("venv src", f"PYTHONPATH=$PWD venv/bin/python src/django-{DJANGO}/tests/runtests.py --settings django_settings --noinput --parallel 1"),
    "sqlalchemy-suite": ("venv src", f"cd src/sqlalchemy-{SQLALCHEMY} && ../../venv/bin/pytest -q --tb=line -rfE --maxfail 9999 --dburi postgresql+psycopg://"),
}
ARGUMENTS = {"django-suite": DJANGO_SAMPLE, "sqlalchemy-suite": ["test/dialect/test_suite.py"]}


def fetch(name, work):
    for need in RUNS[name][0].split():
        if not (work / need / "fetched").exists():
            subprocess.run(f"{FETCH[need]} && touch {need}/fetched", shell=True, check=True, cwd=work)


def score(text):
    """The counts in the last lines of pytest or of Django's runner."""
    if found := re.search(r"^Ran (\d+) tests.*\s+(.*)", text, re.M):
        others = {kind.strip(): int(n) for kind, n in re.findall(r"([a-z ]+)=(\d+)", found[2])}
        failed = sum(others.get(kind, 0) for kind in ("failures", "errors", "unexpected successes"))
        return f"{found[1]} tests, {others.get('skipped', 0)} skipped, {failed} fail"
    if found := re.search(r"^.*?(\d+) passed.* in \d", text, re.M):
        return f"{found[1]} pass, {sum(map(int, re.findall('([0-9]+) (?:failed|error)', found[0])))} fail"


def run(name, work, server, arguments):
    command = RUNS[name][1]
    with server() as port, open(work / f"{name}.log", "w+") as log:
        if name == "sqlalchemy-suite":
            servers.Client(port).ask("CREATE SCHEMA test_schema; CREATE SCHEMA test_schema_2")
        env = dict(os.environ, PGHOST="127.0.0.1", PGPORT=str(port), PGUSER="root", PGDATABASE="isochrone", COLUMNS="300")
        env["DATABASE_URL"] = f"postgres://root@127.0.0.1:{port}/isochrone"
        if name == "prisma" and server == servers.isochrone:
            env["PGOPTIONS"] = "-c postgres_version=15"  # Its `db pull` fails on PostgreSQL 18 too.
        arguments = arguments or ARGUMENTS.get(name, [])
        code = subprocess.call(["sh", "-c", command + ' "$@"', "sh", *arguments], cwd=work, env=env, stdout=log, stderr=log)
        log.seek(0)
        text = log.read()
    if name in ARGUMENTS and (counts := score(text)):
        print(*re.findall(r"^(?:FAIL|ERROR).*", text, re.M), f"{name}: {counts}", sep="\n", flush=True)
        return 0
    print(f"{name}:", "failed\n" + text[-2000:] if code else "ok", flush=True)
    return code


split = (sys.argv + ["--"]).index("--")
parser = argparse.ArgumentParser(usage=__doc__)
parser.add_argument("--postgres", action="store_true")
parser.add_argument("--keep")
parser.add_argument("names", nargs="+", choices=RUNS)
options = parser.parse_args(sys.argv[1:split])
with tempfile.TemporaryDirectory() as temporary:
    work = pathlib.Path(shutil.copytree(HERE, options.keep or temporary, dirs_exist_ok=True))
    if not IS_ISOLATED:
        for name in options.names:
            fetch(name, work)
        sys.exit(isolated(__file__, "--keep", work, *sys.argv[1:]))
    server = servers.postgres if options.postgres else servers.isochrone
    sys.exit(any([run(name, work, server, sys.argv[split + 1 :]) for name in options.names]))
