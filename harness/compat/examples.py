"""Runs the examples of the README and the tutorials as the pages have them, and compares their output.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.examples

An indented block has commands, and a block of `sql` has statements for the client that was opened last. A block
of `psql` is a session with its exact output, and one of `text` is part of what the last command has printed.
Needs iproute2, psql and kcat. Nothing leaves the network namespace.
"""

import contextlib
import os
import re
import shlex
import textwrap

from harness import ROOT
from harness.checks import check, require
from harness.namespaces import isolate
from harness.nodes import BINARY, Cluster
from harness.processes import Process, directory, run

BLOCK = re.compile(r"(?m)^```(\w+)\n((?s:.*?))^```|(?<=\n\n)((?:^    .*\n)+)")
PROMPT = "isochrone=# "
# Building and testing are steps of their own.
NOT_RUN = ("cargo install ", "cargo test")


class Reader:
    """Follows a page in an empty directory."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.stack, self.printed = stack, ""
        self.nodes: list[Process] = []
        self.client: list[str] = []

    def start(self, words: list[str]) -> None:
        is_alone = "--join" not in words
        while is_alone and self.nodes:
            self.nodes.pop().close()
        self.nodes.append(self.stack.enter_context(Process(f"node{len(self.nodes)}", words)))
        self.nodes[-1].await_output(Cluster.READY if is_alone else "isochrone init")
        self.printed = self.nodes[-1].output()

    def command(self, line: str) -> None:
        words = shlex.split(line.replace("cargo run --", "isochrone"), comments=True)
        words[0] = str(BINARY) if words[0] == "isochrone" else words[0]
        if words[1] == "start":
            self.start(words)
        elif words[0] == "psql" or words[1] == "sql":
            self.client = words
            self.statements("SELECT 1;")
        else:
            self.printed = run(*words, input="", timeout=300)
        if words[1] == "init":
            for node in self.nodes:
                node.await_output(Cluster.READY)
        check(line, True)

    def statements(self, sql: str) -> str:
        options = ["--no-psqlrc", "--set=ON_ERROR_STOP=1"] if self.client[0] == "psql" else []
        return run(*self.client, *options, input=sql)

    def session(self, transcript: str) -> None:
        for exchange in transcript.split(PROMPT)[1:]:
            statement, _, expected = exchange.partition("\n")
            printed = self.statements(statement)
            check(statement, lines(printed) == lines(expected), printed)

    def follow(self, text: str) -> None:
        blocks = BLOCK.findall(text)
        require("the page has examples", blocks)
        for language, fenced, indented in blocks:
            for line in textwrap.dedent(indented).replace("\\\n", "").splitlines():
                if not line.startswith(NOT_RUN):
                    self.command(line)
            if language == "sql":
                self.printed = self.statements(fenced)
                check(fenced.splitlines()[0], True)
            elif language == "psql":
                self.session(fenced)
            elif language == "text":
                shown = "\n".join(lines(fenced))
                check(f"it prints {lines(fenced)[0]}", shown in "\n".join(lines(self.printed)), self.printed)


def lines(text: str) -> list[str]:
    return [line.strip() for line in text.strip().splitlines()]


def section(page: str, heading: str) -> str:
    return "\n" + (ROOT / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]


def regions() -> None:
    """Creates the page's schema in three regions."""
    page = "docs/guides/regions.md"
    text = section(page, "Give tables a locality") + section(page, "Rows that know their region")
    script = "".join(fenced for language, fenced, _ in BLOCK.findall(text) if language == "sql")
    with Cluster(0) as cluster:
        cluster.size = 3
        for node, region in enumerate(["eu", "us", "ap"], 1):
            cluster.flags = [f"--locality=region={region}"]
            cluster.launch(node)
            cluster.nodes[node].await_output("isochrone init")
        cluster.operate("init")
        cluster.await_service()
        url = f"postgresql://root@{cluster.address('sql')}/isochrone"
        script = script.replace("-- in shop:", r"\connect shop") + "SHOW LOCALITIES;"
        printed = run("psql", url, "--no-psqlrc", "--set=ON_ERROR_STOP=1", input=script)
        check("the schema of regions is created", "GLOBAL" in printed and "orders" in printed, printed)


def main() -> None:
    pages = [(ROOT / page).read_text() for page in ("README.md", "docs/start/getting-started.md")]
    pages.append(section("docs/guides/running.md", "Start a three-node cluster"))
    pages.append(section("docs/guides/regions.md", "Try it on one machine"))
    for text in pages:
        with directory() as work, contextlib.ExitStack() as stack:
            os.chdir(work)
            Reader(stack).follow(text)
    os.chdir(ROOT)
    regions()


if __name__ == "__main__":
    isolate()
    main()
