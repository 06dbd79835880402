"""Runs the simulator for hundreds of virtual hours, in ranges of seeds that survive an interruption.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.endurance.simulate DIRECTORY [--hours 500] [--first-range N]

Range N has the seeds from 50 N on, with all workloads and faults. In two ranges of three, every seed also splits,
merges, regroups and moves shards. The output of each finished range is a file in the directory, and a new run goes on with
the missing ones. Delete a file to run its range again. Several machines can start at different ranges, and then
pool their files.

With --lasting, the faults are those that last. In two ranges of seven, shards move during them; in the others,
progress is checked. Most of these ranges have a light load, so that faults also meet idle shards.
"""

import argparse
import itertools
import os
import re
import subprocess
import sys
from pathlib import Path

RANGE_SEEDS = 50
ALL_FAULTS = "all,clock-beyond,suspend"
MOVING = ",split=2000,merge=2000,move=2000,regroup=500"
LASTING = "--late --clients 1 --faults lasting,hibernate,flush"
LIGHT = "--seconds 600 --workload append --pause 10000"
# The ranges of --lasting take these options in turn.
LASTING_RANGES = [
    f"{LASTING},split --seeds 2 --seconds 150",
    f"{LASTING},split --seeds 3 {LIGHT} --nodes 5",
    f"{LASTING},split --seeds 9 {LIGHT}",
    *[f"{LASTING} --seeds 12 {LIGHT}"] * 2,
    f"{LASTING},split=20000,merge=20000,move=20000 --seeds 12 {LIGHT}",
    f"{LASTING},move=10000,regroup=10000 --seeds 12 {LIGHT}",
]
SUMMARY = re.compile(r"^seed=\d+ simulated_s=([\d.]+) .* violations=(\d+)", re.MULTILINE)


def faults_of(number: int) -> str:
    """A clock beyond its bound turns the checks of freshness off, so only every fifth range may have one."""
    return ("all" if number % 5 else ALL_FAULTS) + (MOVING if number % 3 else "")


def options_of(number: int, is_lasting: bool) -> str:
    if is_lasting:
        return LASTING_RANGES[number % len(LASTING_RANGES)]
    return f"--seeds {RANGE_SEEDS} --faults {faults_of(number)}"


def run_range(number: int, is_lasting: bool, file: Path) -> None:
    arguments = f"sim --seed {number * RANGE_SEEDS} {options_of(number, is_lasting)}"
    command = [os.environ.get("ISOCHRONE_BIN", "target/release/isochrone"), *arguments.split()]
    unfinished = file.with_suffix(".new")
    with unfinished.open("w") as output:
        print(f"isochrone {arguments}", file=output, flush=True)
        status = subprocess.run(command, stdout=output, stderr=output, check=False).returncode
    if not SUMMARY.search(unfinished.read_text()):
        sys.exit(f"The simulator has ended with status {status} and no summary; see {unfinished}")
    unfinished.rename(file)


def report(directory: Path, kind: str) -> tuple[float, list[str]]:
    """Prints the sums, and returns the hours and the files that have violations."""
    hours, moving, failed = 0.0, 0.0, []
    for file in directory.glob(f"{kind}-*.txt"):
        output = file.read_text()
        ((seconds, violations),) = SUMMARY.findall(output)
        hours += float(seconds) / 3600
        moving += float(seconds) / 3600 if "move=" in output else 0
        failed += [file.name] if int(violations) else []
    print(
        f"{hours:.1f} hours, {moving:.1f} with moving shards; violations in: {' '.join(failed) or 'none'}", flush=True
    )
    return hours, failed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--hours", type=float, default=500)
    parser.add_argument("--first-range", type=int, default=1)
    parser.add_argument("--lasting", action="store_true")
    options = parser.parse_args()
    kind = "lasting" if options.lasting else "range"
    options.directory.mkdir(parents=True, exist_ok=True)
    for number in itertools.count(options.first_range):
        if not (file := options.directory / f"{kind}-{number}.txt").exists():
            hours, failed = report(options.directory, kind)
            if hours >= options.hours:
                sys.exit(bool(failed))
            run_range(number, options.lasting, file)


if __name__ == "__main__":
    main()
