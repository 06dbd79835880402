"""Runs the tests of the npm package etcd3 against one node.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.etcd.suite --work /tmp/etcd3 [--grep watch]

The client and its tests come from npm, in the last release that includes the tests. They run unmodified, with
a new certificate. Those in suite-failures.txt may fail, and all others must pass. With --real-etcd, etcd takes
the node's place.
Needs iproute2, openssl and npm. The tests run in a network namespace that has only loopback.
"""

import argparse
import contextlib
import json
import os
import shutil
from pathlib import Path

from harness import nodes
from harness.checks import require
from harness.compat.etcd.cluster import address
from harness.namespaces import isolate
from harness.processes import Process, directory, run

PACKAGES = """etcd3@1.0.2 @grpc/grpc-js@1.8.20 mocha@12.0.3 chai@4.3.7 chai-as-promised@7.1.1 chai-subset@1.6.0
    sinon@9.2.4"""
# The version that the node reports. The tests choose expectations by it.
ETCD_VERSION = "3.5.21"
FAILURES = Path(__file__).resolve().with_name("suite-failures.txt")


def install(work: Path) -> None:
    stamp = work / "installed"
    if not stamp.exists() or stamp.read_text() != PACKAGES:
        shutil.rmtree(work / "node_modules", ignore_errors=True)
        work.mkdir(parents=True, exist_ok=True)
        options = "--silent", "--ignore-scripts", "--no-audit", "--no-fund", "--no-save"
        run("npm", "install", *options, "--prefix", work, *PACKAGES.split(), timeout=600)
        stamp.write_text(PACKAGES)


def lay_out(work: Path) -> None:
    """Puts the client and its tests into the current directory, where they find their other files."""
    Path("node_modules").symlink_to(work / "node_modules")
    shutil.copytree("node_modules/etcd3/lib/src", "src")
    shutil.copytree("node_modules/etcd3/proto", "proto")
    # The client sends its host as the server name of TLS, and Node.js refuses an IP address there.
    util = Path("src/test/util.js")
    util.write_text(util.read_text().replace("this.host = addr.address", "this.host = 'localhost'"))
    Path("certs").mkdir(mode=0o700)
    request = """req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=localhost
        -addext subjectAltName=IP:127.0.0.1,DNS:localhost -keyout certs/server.key -out certs/server.crt"""
    run("openssl", *request.split())
    for theirs in "certs/ca.crt", "certs/etcd0.localhost.crt", "private/etcd0.localhost.key":
        Path(f"src/test/certs/{theirs}").parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(f"certs/server{Path(theirs).suffix}", f"src/test/certs/{theirs}")


def server(is_etcd: bool) -> nodes.Cluster:
    if is_etcd:
        flags = [f"--{each}-client-urls=https://{address(1)}" for each in ("listen", "advertise")]
        flags += ["--cert-file=certs/server.crt", "--key-file=certs/server.key"]
        return nodes.Etcd(1, flags, port=nodes.fixed_port, work=Path())
    flags = ["--memory=1GB", "--certs=certs"]
    return nodes.Cluster(1, flags, services=["etcd"], port=nodes.fixed_port, work=Path())


def run_tests(pattern: str) -> dict[str, str]:
    """The error of each test and of each hook that has failed. It is empty for a test that has passed."""
    command = """node node_modules/mocha/bin/mocha.js --require src/test/_setup.js
        --timeout 10000 --exit --reporter json --reporter-option output=report.json src/test/*.test.js"""
    host = address(1).replace("127.0.0.1", "localhost")
    variables = {"PATH": os.environ["PATH"], "ETCD_ADDR": host, "ETCD_VERSION": ETCD_VERSION}
    with Process("mocha", [*command.split(), "--grep", pattern or "."], env=variables) as mocha:
        mocha.wait()
        require("mocha has not run the tests", Path("report.json").exists(), mocha.output()[-2000:])
    report = json.loads(Path("report.json").read_text())
    errors = {test["fullTitle"]: "" for test in report["passes"]}
    return errors | {test["fullTitle"]: test["err"].get("message") or "failed" for test in report["failures"]}


def known_failures() -> dict[str, str]:
    lines = [line for line in FAILURES.read_text().splitlines() if line and not line.startswith("#")]
    require(f"each test in {FAILURES.name} needs a reason", all(" => " in line for line in lines))
    return {name: reason for name, _, reason in (line.partition(" => ") for line in lines)}


def main(options: argparse.Namespace) -> None:
    work, known = options.work.resolve(), known_failures()
    install(work)
    isolate()
    with directory(keep=True) as scratch, contextlib.chdir(scratch):
        lay_out(work)
        with server(options.real_etcd):
            errors = run_tests(options.grep)
        failed = {name for name, error in errors.items() if error}
        for name in sorted(failed):
            print(f"known {name}: {known[name]}" if name in known else f"FAIL  {name}: {errors[name]:.600}")
        print(f"etcd3: {len(errors) - len(failed)} of {len(errors)}", flush=True)
        require("no test has run", errors)
        require("tests fail that are not listed; see report.json", failed <= set(known))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--work", type=Path, required=True, help="where the packages are installed, once")
    parser.add_argument("--grep", default="", help="runs only the tests whose titles match")
    parser.add_argument("--real-etcd", action="store_true", help="run against etcd instead")
    main(parser.parse_args())
