#!/usr/bin/env python3
"""Where running nodes spend their processor time, by the stages of budget.py. Start it beside a load.

    RUSTFLAGS=-Cforce-frame-pointers=yes cargo build --profile profiling
    bench/stages.py 5 $(pgrep -x isochrone)

Time in the kernel counts for the stage that called it. Needs perf, and the right to sample the kernel.
"""
import argparse, collections, re, subprocess, sys, tempfile

from budget import STAGES, plain_name

# A short run on one node has neither of these.
FURTHER = {"flush and compact": r"isochrone_lsm::tree::steps", "network between nodes": r"isochrone_net::(link|stream)"}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seconds", type=float)
    parser.add_argument("pids", nargs="+")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as work:
        subprocess.run(["perf", "record", "-qg", "-F", "1000", "-o", "samples", "-p", ",".join(args.pids), "sleep", str(args.seconds)], cwd=work, check=True)
        script = subprocess.check_output(["perf", "script", "--no-inline", "-i", "samples", "-F", "ip,sym,dso"], cwd=work, text=True)
    stacks = ["\n".join(map(plain_name, stack.splitlines())) for stack in script.split("\n\n") if stack.strip()]
    if "isochrone_" not in script:
        sys.exit("no function of a node was sampled: is there load, and does the binary have symbols?")
    *named, rest = STAGES.items()
    stages = [*named, *FURTHER.items(), rest]
    counts = collections.Counter(next(stage for stage, frame in stages if re.search(frame, stack)) for stack in stacks)
    for stage, count in [*counts.most_common(), ("of all that, in the kernel", sum("[kernel" in stack for stack in stacks))]:
        print(f"{100 * count / len(stacks):3.0f} % {stage}")


if __name__ == "__main__":
    main()
