#!/usr/bin/env python3
"""Runs the benchmarks that compare Isochrone with PostgreSQL. Prints one Markdown table and writes an SVG chart.

    cargo build --release && bench/all.py       everything; takes about 40 minutes
    bench/all.py pgbench tpcc                   some parts
    SECS=1 RUNS=1 CLIENTS=8 bench/all.py        a quick look; the environment reaches each part's script

The systems take turns, RUNS times a cell (3), and the table has the medians. A ratio above 1 means that Isochrone is faster.
Each script checks its results. A part that fails is left out of table and chart, and the exit status is 1.
The scripts' own tables, which have CPU times too, go to standard error.
"""
import argparse, collections, html, math, os, pathlib, statistics, subprocess, sys

# Name: title, script, and defaults for its environment.
PARTS = {
    "pgbench": ("pgbench", "pgbench.sh", {}),
    "cluster": ("pgbench, three nodes", "pgbench.sh", {"NODES": "3", "PROTOCOLS": "prepared", "CLIENTS": "8 32"}),
    "sysbench": ("sysbench, three nodes", "sysbench.sh",
                 {"NODES": "3", "ROWS": "20000", "SCRIPTS": "point_select update_index insert write_only read_write"}),
    "hot": ("read, then write", "hot_rows.sh", {}),
    "tpcc": ("TPC-C", "tpcc.sh", {}),
    "tpch": ("TPC-H", "tpch.sh", {}),
}
Row = collections.namedtuple("Row", "title workload clients theirs ours unit ratio errors")


def run(part, results):
    """Returns whether the part's script has succeeded. It leaves its runs in the file `results`; see lib_turns.sh."""
    _, script, defaults = PARTS[part]
    print(f"\n{script}", file=sys.stderr, flush=True)
    results.write_text("")
    environment = {**defaults, **os.environ, "RESULTS": str(results)}
    return subprocess.run([pathlib.Path(__file__).resolve().with_name(script)], env=environment, stdout=sys.stderr).returncode == 0


def summarize(title, results):
    cells = collections.defaultdict(lambda: ([], []))
    for line in results.read_text().splitlines():
        workload, clients, server, value, unit, errors = line.split("\t")
        cells[workload, int(clients), unit][server in ("iso", "via")].append((float(value), float(errors)))
    workloads = [workload for workload, _, _ in cells]
    for (workload, clients, unit), sides in sorted(cells.items(), key=lambda cell: workloads.index(cell[0][0])):
        theirs, ours = (statistics.median(value for value, _ in runs) for runs in sides)
        errors = " / ".join(f"{statistics.mean(errors for _, errors in runs):.3g}" for runs in sides)
        yield Row(title, workload, clients, theirs, ours, unit, theirs / ours if unit == "s" else ours / theirs, errors)


def table(rows):
    yield "| benchmark | workload | clients | PostgreSQL | Isochrone | ratio | failed or retried, % |"
    yield "|---|---|---|---|---|---|---|"
    for row in rows:
        theirs, ours = (f"{value:,.{2 if row.unit == 's' else 0}f} {row.unit}" for value in (row.theirs, row.ours))
        yield f"| {row.title} | {row.workload} | {row.clients} | {theirs} | {ours} | {row.ratio:.2f} | {row.errors} |"


def chart(rows):
    """One bar a row, from 1 to its ratio, on a logarithmic axis."""
    width, left, right, top, step = 900, 480, 850, 50, 16
    powers = [math.log2(row.ratio) for row in rows]
    low, high = math.floor(min(-1, *powers)), math.ceil(max(1, *powers))
    bottom = top + step * len(rows)

    def x(power):
        return round(left + (right - left) * (power - low) / (high - low), 1)

    def text(x, y, words, anchor="start"):
        return f'<text x="{x}" y="{y}" text-anchor="{anchor}">{html.escape(words)}</text>'

    yield f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{bottom + 10}" font-family="sans-serif" font-size="11">'
    yield '<rect width="100%" height="100%" fill="white"/>'
    yield text(10, 18, "Isochrone's speed as a ratio to PostgreSQL's. Above 1, Isochrone is faster.")
    for power in range(low, high + 1):
        yield f'<path d="M{x(power)} {top}V{bottom}" stroke="{"#ddd" if power else "black"}"/>'
        yield text(x(power), top - 6, str(2**power) if power >= 0 else f"1/{2**-power}", "middle")
    for i, (row, power) in enumerate(zip(rows, powers)):
        y = top + step * i
        if i == 0 or row.title != rows[i - 1].title:
            yield f'<path d="M10 {y}H{width - 10}" stroke="#ddd"/>'
            yield text(10, y + 12, row.title)
        yield text(left - 10, y + 12, f"{row.workload}, {row.clients} client{'s' * (row.clients > 1)}", "end")
        yield f'<path d="M{x(0)} {y + step // 2}H{x(power)}" stroke-width="10" stroke="{"#0072b2" if power >= 0 else "#d55e00"}"/>'
        yield text(width - 10, y + 12, f"{row.ratio:.2f}", "end")
    yield "</svg>"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    parser.add_argument("--out", type=pathlib.Path, default="target/bench", metavar="DIR",
                        help="where ratios.svg goes, and PART.tsv with every run (default: %(default)s)")
    args = parser.parse_args()
    if unknown := [part for part in args.parts if part not in PARTS]:
        parser.error(f"no such part: {', '.join(unknown)}; there are {', '.join(PARTS)}")
    args.out.mkdir(parents=True, exist_ok=True)
    svg = args.out / "ratios.svg"
    svg.unlink(missing_ok=True)
    rows, failed = [], []
    for part in args.parts or PARTS:
        results = args.out / f"{part}.tsv"
        if run(part, results):
            rows += summarize(PARTS[part][0], results)
        else:
            failed.append(part)
    if rows:
        print(*table(rows), sep="\n")
        svg.write_text("\n".join(chart(rows)) + "\n")
        print(f"\nThe chart is {svg}.", file=sys.stderr)
    if failed:
        sys.exit(f"FAILED: {', '.join(failed)}")


if __name__ == "__main__":
    main()
