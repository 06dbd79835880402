"""Runs the integration tests of kafka-python against one node.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.kafka.suite --work /tmp/kafka-python ['acls or log_dirs']

The tests come from the source distribution on PyPI, and run unmodified. Those in suite-failures.txt must
fail, and all others must pass. The tests of SASL and TLS are left out, because they start brokers of
their own. Needs iproute2, pip, psycopg and confluent-kafka.
"""

import argparse
import os
import shutil
import sys
import tarfile
from pathlib import Path
from xml.etree import ElementTree

from harness.checks import require
from harness.compat.kafka import brokers
from harness.processes import Process, run

VERSION = "3.0.12"
PACKAGES = "pytest==8.4.2 pytest-mock==3.15.1 pytest-timeout==2.4.0 py==1.11.0"
CODECS = "lz4==4.4.5 python-snappy==0.7.3 cramjam==2.11.0 zstandard==0.25.0"
MODULES = [f"test/integration/test_{name}_integration.py" for name in ("admin", "consumer", "producer")]
# The version that the client infers from ApiVersions. The tests choose requests and expectations by it.
KAFKA_VERSION = "4.1.0"
# This one is for brokers before 0.10.1.
OTHER_VERSIONS = {"test_kafka_consumer_offsets_for_time_old"}
# The tests' own broker has this default.
PARTITIONS = 4
TEST_SECONDS_MAX = 60
FAILURES = Path(__file__).resolve().with_name("suite-failures.txt")


def install(work: Path) -> Path:
    """Returns the directory of the source distribution, with the other packages in its `lib`."""
    source = work / f"kafka_python-{VERSION}"
    stamp, wanted = source / "installed", f"{PACKAGES} {CODECS}"
    if not stamp.exists() or stamp.read_text() != wanted:
        shutil.rmtree(source, ignore_errors=True)
        pip = sys.executable, "-m", "pip", "--quiet"
        run(*pip, "download", "--no-deps", "--no-binary=kafka-python", f"kafka-python=={VERSION}", "-d", work)
        with tarfile.open(f"{source}.tar.gz") as archive:
            archive.extractall(work, filter="data")
        # The distribution lacks these files. The second starts brokers, which an external one does not need.
        (source / "test/__init__.py").touch()
        (source / "test/service.py").write_text("ExternalService = lambda *_: None\nSpawnedService = None\n")
        run(*pip, "install", "--target", source / "lib", *wanted.split())
        stamp.write_text(wanted)
    return source


def known_failures() -> dict[str, str]:
    lines = [line for line in FAILURES.read_text().splitlines() if line and not line.startswith("#")]
    entries = [line.split(maxsplit=1) for line in lines]
    require(f"each test in {FAILURES.name} needs a reason", all(len(entry) == 2 for entry in entries))
    return {name: reason for name, reason in entries}


def run_tests(source: Path, selection: str) -> dict[str, str]:
    """The error of each test, which is empty if it has passed. A skipped test has not passed."""
    report = Path("report.xml").resolve()
    command = [sys.executable, "-m", "pytest", *MODULES, "-k", selection, f"--junitxml={report}"]
    command += [f"--timeout={TEST_SECONDS_MAX}", "--timeout-method=signal", "--log-level=WARNING"]
    command += ["--tb=short", "-p", "no:cacheprovider"]
    variables = {"KAFKA_URI": f"kafka://{brokers.bootstrap()}", "KAFKA_VERSION": KAFKA_VERSION}
    # KAFKA_ROOT is not used, but must exist.
    variables |= {"PYTHONPATH": str(source / "lib"), "KAFKA_ROOT": str(source)}
    with Process("pytest", command, cwd=source, env=os.environ | variables) as pytest:
        # Any other status means that pytest has not run all tests, or has found none.
        require("pytest has not run the tests", pytest.wait() in (0, 1), pytest.output()[-1000:])
    return {
        case.attrib["name"]: "\n".join(f"{each.tag}: {each.get('message')}" for each in case)
        for case in ElementTree.parse(report).iter("testcase")
        if case.attrib["name"] not in OTHER_VERSIONS
    }


def main(options: argparse.Namespace) -> None:
    known = known_failures()
    with brokers.workspace():
        with brokers.Brokers(1):
            brokers.sql(f"SET CLUSTER SETTING kafka_default_partitions = {PARTITIONS}")
            errors = run_tests(options.source, options.filter)
        failed = {name for name, error in errors.items() if error}
        for name in sorted(failed):
            print(f"known {name}: {known[name]}" if name in known else f"FAIL  {name}: {errors[name]:.600}")
        print(f"kafka-python: {len(errors) - len(failed)} of {len(errors)}", flush=True)
        require("tests fail that are not listed; see pytest.log", failed <= set(known))
        outdated = (set(known) & set(errors) if options.filter else set(known)) - failed
        require(f"{FAILURES.name} lists tests that do not fail", not outdated, sorted(outdated))


if __name__ == "__main__":
    parser = brokers.parser(__doc__)
    parser.add_argument("filter", nargs="?", default="", help="an expression for pytest's -k")
    parser.add_argument("--work", type=Path, required=True, help="where the tests are installed, once")
    arguments = parser.parse_args()
    arguments.source = install(arguments.work.resolve())
    brokers.launch(arguments, main)
