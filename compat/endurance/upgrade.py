#!/usr/bin/env python3
"""Upgrades three nodes under load, rolls them back, upgrades them again and finishes, while a slot is read.

    ISOCHRONE_BEFORE=PATH ISOCHRONE_BIN=target/release/isochrone compat/endurance/upgrade.py

ISOCHRONE_BEFORE names the binary of the previous release. Each node is drained and stopped as the manual says.
Afterwards topics and keys join the load. Needs iproute2, confluent-kafka and psycopg.
"""

import argparse
import os
import subprocess
from pathlib import Path

import loads
from nodes import Nodes, brokers, cluster

NEW_FLAGS = ("--kafka", "--etcd")
STEPS = 30


class Releases(Nodes):
    """Nodes start the release that `binary` names at that moment."""

    binary: Path | None

    def __init__(self) -> None:
        super().__init__(3)
        self.old = Path(os.environ["ISOCHRONE_BEFORE"]).resolve()
        self.new = Path(str(self.binary))
        self.binary = self.old

    def command(self, node: int) -> list[str]:
        command = super().command(node)
        for flag in NEW_FLAGS if self.binary == self.old else ():
            at = command.index(flag)
            del command[at : at + 2]
        return command

    def await_service(self) -> None:
        def serve() -> bool:
            self.require_running()
            return all(brokers.sql("SELECT count(*) FROM pg_class", node) for node in self.nodes)

        brokers.until("the nodes serve", serve)

    def operate(self, words: str) -> None:
        command = [str(self.new), *words.split(), "--cluster", cluster.peer(1)]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
        brokers.require(f"{words} has failed", done.returncode == 0, done.stdout + done.stderr)

    def roll(self, release: Path, work: list[loads.Load]) -> None:
        self.binary = release
        for node in cluster.NODES:
            loads.await_progress(self, work, STEPS)
            ((number,),) = loads.rows(f"SELECT node FROM isochrone.nodes WHERE address = '{cluster.peer(node)}'")
            self.operate(f"node drain {number}")
            process = self.nodes.pop(node)
            process.terminate()
            brokers.require(f"node {node} has not stopped in order", process.wait(60) == 0)
            self.restart(node)
        print(f"      all nodes run {release}", flush=True)


def main(_: argparse.Namespace) -> None:
    nodes = Releases()
    with brokers.formed(nodes):
        work = [loads.Transfers(publishes=False), loads.Slot()]
        with loads.running(work):
            for release in nodes.new, nodes.old, nodes.new:
                nodes.roll(release, work)
            nodes.operate("upgrade finish")
            added = [loads.Records(), loads.Keys()]
            with loads.running(added):
                nodes.roll(nodes.new, work + added)
        nodes.check_replicas()


if __name__ == "__main__":
    brokers.launch(brokers.parser(__doc__).parse_args(), main)
