"""Pins marked rows to one region, works on them, and searches all files of the other regions for the marker.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.regions.residency

The statements are those of the simulator. Then the rows are loaded in bulk, backed up and restored, and a
node of their region is lost. The search undoes all compression, in tables and in the log. Needs psql.
"""

import argparse
import contextlib
import itertools
import re
import secrets
import struct
from collections.abc import Iterator
from pathlib import Path

from harness import ROOT
from harness.checks import check, require, until
from harness.processes import directory
from harness.regions import REGIONS, Regions

WORK = ROOT / "crates/isochrone-sim/src/script/regions/residency.sql"
FAR, HOME = REGIONS[:2]
CLIENT = 2
MARKER = "m" + secrets.token_hex(8)
# A block of a table: magic, type, checksum, its sizes as stored and in plain, and the header's checksum.
BLOCK_MAGIC, BLOCK_HEADER = b"LSM\x03", struct.Struct("<4sB16sII4s")


def decompress(block: bytes) -> bytes:
    """LZ4's block format. Of a damaged block it gives the beginning."""
    plain, source = bytearray(), iter(block)

    def length(count: int) -> int:
        more = count == 15
        while more:
            count += (byte := next(source, 0))
            more = byte == 255
        return count

    for token in source:
        plain += bytes(itertools.islice(source, length(token >> 4)))
        distance = int.from_bytes(bytes(itertools.islice(source, 2)), "little")
        if not 0 < distance <= len(plain):
            break
        count = length(token & 15) + 4
        plain += (plain[-distance:][:count] * (count // distance + 1))[:count]
    return bytes(plain)


def plain_blocks(content: bytes) -> Iterator[bytes]:
    for found in re.finditer(BLOCK_MAGIC, content):
        with contextlib.suppress(struct.error):
            _, _, _, stored, plain, _ = BLOCK_HEADER.unpack_from(content, found.start())
            start = found.start() + BLOCK_HEADER.size
            if stored != plain:
                yield decompress(content[start : start + stored])


def marked_files(
    cluster: Regions, regions: list[str], only_blocks: bool = False
) -> list[Path]:
    """Of the nodes' data directories and logs."""
    assert cluster.work
    nodes = [node for region in regions for node in cluster.nodes_in(region)]
    patterns = [
        pattern for node in nodes for pattern in (f"node{node}/**/*", f"node{node}.log")
    ]
    marked = []
    for file in (
        file
        for pattern in patterns
        for file in cluster.work.glob(pattern)
        if file.is_file()
    ):
        with contextlib.suppress(FileNotFoundError):
            content = file.read_bytes()
            texts = itertools.chain(
                [] if only_blocks else [content], plain_blocks(content)
            )
            if any(MARKER.encode() in text for text in texts):
                marked.append(file)
    return marked


def check_abroad(cluster: Regions, after: str) -> None:
    found = marked_files(cluster, [region for region in REGIONS if region != HOME])
    check(f"not abroad after {after:.90}", not found, found)


def run(cluster: Regions, paragraph: str, n: int) -> None:
    text = paragraph.format(marker=MARKER, home=HOME, far=FAR, n=n)
    statements = [line for line in text.splitlines() if not line.startswith("--")]
    cluster.sql(CLIENT, *statements)
    check_abroad(cluster, "; ".join(statements))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--nodes", type=int, default=9, choices=[3, 9])
    parser.add_argument("--rows", type=int, default=100_000, help="of the bulk load")
    options = parser.parse_args()
    with (
        directory() as backups,
        Regions(options.nodes, flags=["--memory=512MB"]) as cluster,
    ):
        numbers = itertools.count()
        for paragraph in WORK.read_text().split("\n\n"):
            run(cluster, paragraph, next(numbers))
        for paragraph in [
            f"INSERT INTO patients SELECT -g, '{{marker}}' || g FROM generate_series(1, {options.rows}) g",
            "ALTER TABLE patients ALTER id TYPE int8 USING id + 0\nANALYZE patients",
            "CREATE TOPIC changes FOR TABLE patients\nUPDATE patients SET notes = name WHERE id > -100",
            "CREATE TABLE scans_0 PARTITION OF scans FOR VALUES IN (0)\nINSERT INTO scans VALUES (0, '{marker}')",
            f"BACKUP INTO '{backups}'",
            f"RESTORE DATABASE restored FROM '{backups}'",
            f"RESTORE TABLE patients AS restored FROM '{backups}'",
            # This one is pinned by a zone, and not by a locality.
            f"RESTORE TABLE scans_0 AS restored_scans FROM '{backups}'",
        ]:
            run(cluster, paragraph, next(numbers))
        # Large objects follow the primary region.
        cluster.sql(CLIENT, f'CREATE DATABASE files PRIMARY REGION "{HOME}"')
        large = f"SELECT lo_from_bytea(0, '{MARKER}')"
        cluster.sql(CLIENT, "\\c files", large, f"BACKUP INTO '{backups}/files'")
        run(cluster, f"RESTORE DATABASE copied FROM '{backups}/files'", next(numbers))
        if lost := cluster.nodes_in(HOME)[2:]:
            cluster.sql(CLIENT, "SET CLUSTER SETTING dead_after = '10s'")
            with cluster.without(lost[0]):
                dead = f"SELECT state FROM isochrone.nodes WHERE locality LIKE '%zone={lost[0]}'"
                until(
                    "a node counts as dead", lambda: "dead" in cluster.sql(CLIENT, dead)
                )
                state = "SELECT state FROM isochrone.placement WHERE \"table\" = 'patients'"
                until(
                    "the controller finds no node for the repair",
                    lambda: "no node to move to" in cluster.sql(CLIENT, state),
                )
                check_abroad(cluster, "the loss of a node at home")
        cluster.settle()
        for node in list(cluster.nodes):
            cluster.terminate(node)
        check_abroad(cluster, "all nodes have flushed their tables and stopped")
        require("the search finds the rows at home", marked_files(cluster, [HOME]))
        check(
            "the search finds them in compressed blocks too",
            marked_files(cluster, [HOME], only_blocks=True),
        )


if __name__ == "__main__":
    main()
