"""Measures the recall and rate of nearest-neighbour searches on Isochrone and on pgvector, in turns.

    ISOCHRONE_BIN=target/release/isochrone POSTGRES_BINDIR=DIR \\
        python3 -m harness.bench.vectors [--rows 100000] [--grow]

One client asks for the ten nearest rows by a prepared statement. Recall is the part of the true ten that it
gets. A rate is that of the median round, after one that warms up. Indexes have their default parameters.
Needs numpy, psycopg 3 and a PostgreSQL server with pgvector, such as that of conda-forge.
"""

import argparse
import statistics
import struct
import sys
import time
from typing import TypeAlias

import numpy as np
import psycopg
from numpy.typing import NDArray

from compat.sql.servers import isochrone, postgres

Points: TypeAlias = NDArray[np.float32]
NEIGHBOURS = 10
BATCH_ROWS = 1_000
EXACT_QUERIES = 10
CLUSTERS = 100
OPERATORS = {"l2": "<->", "cosine": "<=>", "ip": "<#>"}
EFFORTS = {
    "hnsw": ("hnsw.ef_search", [10, 20, 40, 80, 160]),
    "ivfflat": ("ivfflat.probes", [1, 2, 5, 10, 20]),
}


def generate(count: int, dimensions: int, latent: int, seed: int) -> Points:
    """Overlapping Gaussian clusters in a few latent dimensions, projected into all, with some noise."""
    rng = np.random.default_rng(seed)
    centres = rng.standard_normal((CLUSTERS, latent))
    hidden = centres[rng.integers(CLUSTERS, size=count)] + rng.standard_normal((count, latent))
    points = hidden @ rng.standard_normal((latent, dimensions)) / latent**0.5
    return np.asarray(points + 0.1 * rng.standard_normal((count, dimensions)), dtype=np.float32)


def true_neighbours(rows: Points, queries: Points, metric: str) -> list[set[int]]:
    norms, found = np.linalg.norm(rows, axis=1), []
    for query in queries:
        products = rows @ query
        distances = {"l2": norms**2 - 2 * products, "cosine": -products / norms, "ip": -products}[metric]
        found.append(set(np.argpartition(distances, NEIGHBOURS)[:NEIGHBOURS].tolist()))
    return found


def binary(point: Points) -> bytes:
    return struct.pack(">hh", len(point), 0) + bytes(point.astype(">f4").tobytes())


class Server:
    def __init__(self, port: int) -> None:
        address = f"host=127.0.0.1 port={port} user=root dbname=isochrone"
        self.connection = psycopg.connect(address, autocommit=True)

    def run(self, sql: str) -> None:
        self.connection.execute(sql.encode())

    def load(self, rows: Points, options: argparse.Namespace) -> float:
        """Returns the seconds until the rows are loaded and indexed."""
        began = time.perf_counter()
        index = f"CREATE INDEX ON items USING {options.method} (v vector_{options.metric}_ops)"
        self.run(
            f"CREATE EXTENSION vector; CREATE TABLE items (id int PRIMARY KEY, v vector({rows.shape[1]}))"
        )
        if options.grow:
            self.run(index)
        for first in range(0, len(rows), BATCH_ROWS):
            with self.connection.cursor().copy("COPY items FROM STDIN (FORMAT binary)") as copy:
                copy.set_types(["int4", "bytea"])
                for number, point in enumerate(rows[first : first + BATCH_ROWS], first):
                    copy.write_row((number, binary(point)))
        if not options.grow:
            self.run(index)
        self.run("VACUUM ANALYZE items")
        return time.perf_counter() - began

    def search(self, operator: str, queries: list[bytes]) -> tuple[float, list[set[int]]]:
        """Returns the queries per second, and their results."""
        raw = self.connection.pgconn
        raw.prepare(b"", f"SELECT id FROM items ORDER BY v {operator} $1 LIMIT {NEIGHBOURS}".encode())
        began = time.perf_counter()
        results = [raw.exec_prepared(b"", [query], [1]) for query in queries]
        rate = len(queries) / (time.perf_counter() - began)
        for result in results:
            if result.error_message:
                sys.exit(result.error_message.decode())
        return rate, [{int(r.get_value(n, 0) or -1) for n in range(r.ntuples)} for r in results]


def compare(
    servers: list[Server],
    setting: str,
    queries: list[bytes],
    truth: list[set[int]],
    options: argparse.Namespace,
) -> None:
    for server in servers:
        server.run(f"SET {setting}")
    operator, cells = OPERATORS[options.metric], [f"`{setting}`"]
    rounds = [[server.search(operator, queries) for server in servers] for _ in range(1 + options.rounds)]
    for runs in zip(*rounds[1:], strict=True):
        hits = statistics.mean(len(got & want) for got, want in zip(runs[-1][1], truth, strict=False))
        cells += [f"{hits / NEIGHBOURS:.3f}", f"{statistics.median(rate for rate, _ in runs):,.0f}"]
    print("|", " | ".join(cells), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rows", type=int, default=100_000)
    parser.add_argument("--dimensions", type=int, default=128)
    parser.add_argument("--latent", type=int, default=16, help="more latent dimensions make searches harder")
    parser.add_argument("--file", help="a .npy matrix in place of generated points; the queries come first")
    parser.add_argument("--queries", type=int, default=200)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--method", choices=EFFORTS, default="hnsw")
    parser.add_argument("--metric", choices=OPERATORS, default="l2")
    parser.add_argument("--grow", action="store_true", help="create the index while the table is empty")
    options = parser.parse_args()
    count = options.queries + options.rows
    if options.file:
        points = np.load(options.file)[:count].astype(np.float32)
    else:
        points = generate(count, options.dimensions, options.latent, options.seed)
    asked, rows = points[: options.queries], points[options.queries :]
    queries, truth = [*map(binary, asked)], true_neighbours(rows, asked, options.metric)
    tuning = "-c shared_buffers=1GB -c maintenance_work_mem=1GB"
    with isochrone() as ours, postgres(fsync=True, options=tuning) as theirs:
        servers = [Server(ours), Server(theirs)]
        for name, server in zip(["Isochrone", "pgvector"], servers, strict=True):
            print(
                f"{name}: {len(rows):,} rows loaded and indexed in {server.load(rows, options):.1f} s",
                flush=True,
            )
        print("\n| Setting | Recall | Queries/s | pgvector's recall | Its queries/s |\n|---|---|---|---|---|")
        setting, efforts = EFFORTS[options.method]
        for effort in efforts:
            compare(servers, f"{setting} = {effort}", queries, truth, options)
        compare(servers, "enable_indexscan = off", queries[:EXACT_QUERIES], truth, options)


if __name__ == "__main__":
    main()
