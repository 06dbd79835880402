"""Draws the manual's chart of the headline benchmark from the table in its page, so that the two agree.

    python3 -m harness.bench.chart >docs/images/headline.svg
"""

import itertools
import math
from html import escape

from harness import ROOT

PAGE = ROOT / "docs/reference/performance.md"
WIDTH, ROW, TOP = 750, 24, 52
# The axis is logarithmic, so that half and twice the rate are equally far from the middle.
MIDDLE, DOUBLING = 510, 80
TICKS = {"1/4": 1 / 4, "1/2": 1 / 2, "same": 1, "2": 2, "4": 4}
ONE_NODE = "one node, "


def ratios() -> dict[str, float]:
    """The workloads of the page's first table, with their ratios."""
    lines = itertools.dropwhile(lambda line: not line.startswith("|"), PAGE.read_text().splitlines())
    heading, _, *rows = ([cell.strip() for cell in line.split("|")] for line in itertools.takewhile(bool, lines))
    return {row[1]: float(row[heading.index("Ratio")]) for row in rows}


def position(ratio: float) -> int:
    return round(MIDDLE + DOUBLING * math.log2(ratio))


def text(x: int, y: int, anchor: str, words: str, weight: str = "normal") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" font-weight="{weight}">{escape(words)}</text>'


def bar(y: int, workload: str, ratio: float) -> list[str]:
    end = position(ratio)
    colour, label, anchor = ("#2f6fde", end + 6, "start") if ratio >= 1 else ("#d9822b", end - 6, "end")
    return [
        text(40, y, "start", workload),
        f'<rect x="{min(end, MIDDLE)}" y="{y - 12}" width="{abs(end - MIDDLE)}" height="15" fill="{colour}"/>',
        text(label, y, anchor, f"{ratio:.2f}"),
    ]


def main() -> None:
    title = "Isochrone's rate as a multiple of PostgreSQL's"
    groups = {False: "Three nodes, many shards", True: "One node"}
    shapes, y = [text(WIDTH // 2, 28, "middle", title, "600")], TOP
    for is_alone, rows in itertools.groupby(ratios().items(), lambda row: row[0].startswith(ONE_NODE)):
        y += ROW
        shapes.append(text(24, y - 6, "start", groups[is_alone], "600"))
        for workload, ratio in rows:
            y += ROW
            shapes += bar(y - 6, workload.removeprefix(ONE_NODE), ratio)
    height, grid = y + 2 * ROW, []
    for name, ratio in TICKS.items():
        grid.append(f'<path d="M{position(ratio)} {TOP}V{y + 6}" stroke="{"#52606d" if ratio == 1 else "#e4e7eb"}"/>')
        grid.append(text(position(ratio), y + ROW, "middle", name))
    print(f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" role="img"')
    print(f'     viewBox="0 0 {WIDTH} {height}" font-family="system-ui, sans-serif" font-size="13" fill="#1f2933">')
    frame = f'<rect x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="12" fill="#fff" stroke="#d9dee4"/>'
    print(f"<title>{escape(title)}</title>", frame, *grid, *shapes, "</svg>", sep="\n")


if __name__ == "__main__":
    main()
