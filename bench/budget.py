#!/usr/bin/env python3
"""What short reads, an update, a TPC-B transaction and a job of a queue cost a single node, stage by stage, counted by callgrind.

    cargo build --profile profiling && bench/budget.py target/profiling/isochrone
    bench/budget.py --check target/soak/isochrone        as the soak does: fails if its build takes more instructions than its bounds

One client sends the same seeded transactions each time. The counts are of all threads; instructions are those in user space, and copies are
calls of memcpy and memmove. Valgrind runs one thread at a time, so context switches are counted in a run without it.
Needs valgrind, psql and pgbench, and a binary with symbols.
"""
import argparse, collections, contextlib, functools, os, pathlib, re, subprocess, sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from harness.nodes import Cluster
from harness.processes import directory

ROWS = 10_000
TABLES = f"""
CREATE TABLE accounts (aid int PRIMARY KEY, bid int, abalance int, filler char(84));
CREATE TABLE tellers (tid int PRIMARY KEY, bid int, tbalance int, filler char(84));
CREATE TABLE branches (bid int PRIMARY KEY, bbalance int, filler char(88));
CREATE TABLE history (tid int, bid int, aid int, delta int, mtime timestamp, filler char(22));
INSERT INTO accounts SELECT i, 1, 0, '' FROM generate_series(1, {ROWS}) i;
INSERT INTO tellers SELECT i, 1, 0 FROM generate_series(1, 10) i;
INSERT INTO branches VALUES (1, 0);
CREATE TABLE jobs (id int PRIMARY KEY);
INSERT INTO jobs SELECT generate_series(1, 1000);
ANALYZE;
"""
VARIABLES = f"\\set aid random(1, {ROWS})\n\\set tid random(1, 10)\n\\set delta random(-5000, 5000)\n"
READ = "SELECT abalance FROM accounts WHERE aid = :aid;\n"
LIMIT = "SELECT aid, abalance FROM accounts WHERE aid >= :aid ORDER BY aid LIMIT 10;\n"
SUM = "\\set last :aid + 99\nSELECT sum(abalance) FROM accounts WHERE aid BETWEEN :aid AND :last;\n"
JOIN = "SELECT abalance, bbalance FROM accounts JOIN branches USING (bid) WHERE aid = :aid;\n"
UPDATE = "UPDATE accounts SET abalance = abalance + :delta WHERE aid = :aid;\n"
TPCB = f"""BEGIN;
{UPDATE}{READ}UPDATE tellers SET tbalance = tbalance + :delta WHERE tid = :tid;
UPDATE branches SET bbalance = bbalance + :delta WHERE bid = 1;
INSERT INTO history (tid, bid, aid, delta, mtime) VALUES (:tid, 1, :aid, :delta, CURRENT_TIMESTAMP);
END;
"""
JOB = """BEGIN;
SELECT id FROM jobs ORDER BY id FOR UPDATE SKIP LOCKED LIMIT 1 \\gset
DELETE FROM jobs WHERE id = :id;
END;
"""
# Bounds only go down. They are for the soak's build on x86-64, a transaction, without the runtime, whose timers depend on the machine's speed.
Load = collections.namedtuple("Load", "name script protocol transactions instructions_max")
LOADS = [
    Load("read", READ, "prepared", 2000, 53_500),
    Load("read, simple", READ, "simple", 2000, 63_000),
    Load("10 rows", LIMIT, "prepared", 500, 144_000),
    Load("sum of 100", SUM, "prepared", 200, 489_000),
    Load("join", JOIN, "prepared", 500, 114_000),
    Load("update", UPDATE, "prepared", 500, 172_000),
    Load("TPC-B", TPCB, "prepared", 200, 462_000),
    Load("job", JOB, "prepared", 200, 552_000),
]
# A cost goes to the first stage that is anywhere on its stack. So callees stand before their callers.
STAGES = {
    "apply": r"isochrone_shard::(replica::apply|shards::Shards::apply)",
    "log and sync": r"isochrone_wal::",
    "propose": r"isochrone_consensus::|raft::",
    "evaluate": r"isochrone_shard::",
    "coordinate and route": r"isochrone_txn::|isochrone_kv::",
    "parse": r"isochrone_syntax::parser",
    "plan": r"isochrone_plan::(bind|prepare)|isochrone_syntax::compile",
    "execute": r"isochrone_exec::",
    "session": r"isochrone_(sql|sched|syntax|catalog|gateway|plan)::",
    "protocol": r"isochrone_pgwire::",
    "runtime": r"",
}
CALLS = {"allocations": r"mi_w?(malloc|zalloc|realloc)(_small|_aligned)?\b", "copies": r"_*mem(cpy|move)", "clock reads": r"_*clock_gettime"}
# Certificates are read again, and aged statistics are checked, by time and not by load.
LEFT_OUT = r"isochrone_net::(certs|security|tls::(Credentials|Connector|Verifier))|isochrone_sql::session::plan::sampling::refresh_in_background"
# During reads, the cost of ticks, Raft and the log depends only on elapsed time. During writes they also finish commits, so they count.
PERIODIC = r"^(?!.*isochrone_pgwire::).*isochrone_(host::running::(keep_ticking|until)|consensus::|wal::)"


def run(*command, text=None):
    done = subprocess.run([str(word) for word in command], input=text, text=True, capture_output=True, timeout=600)
    if done.returncode:
        sys.exit(f"{command[0]} has failed:\n{done.stdout}{done.stderr}")


@contextlib.contextmanager
def node(binary, *wrapper):
    """A new node with the tables, in the directory that is yielded with its process id."""
    os.environ.update(PGHOST="127.0.0.1", PGUSER="root", PGDATABASE="isochrone", PGSSLMODE="disable", ISOCHRONE_LOG="warn")
    with directory() as work, contextlib.chdir(work), Cluster(binary=binary, wrapper=wrapper, work=work, start_seconds_max=900) as cluster:
        os.environ["PGPORT"] = str(cluster.ports()[0])
        run("psql", "-qX", "-v", "ON_ERROR_STOP=1", text=TABLES)
        yield work, cluster.pids()[0]


def send(load, transactions, seed):
    run("pgbench", "-n", "-M", load.protocol, "-t", transactions, f"--random-seed={seed}", "-f", "-", text=VARIABLES + load.script)


@functools.cache
def plain_name(frame):
    """A function's path without generic arguments, which name crates that are not on the stack: `<a::B<c::D>>::e` is `a::B::e`."""
    kept, is_argument = "", []
    for word in re.findall(r"->|[<>]|[^<>-]+|-", frame):
        if word == "<":
            is_argument.append(kept != "" and not kept.endswith(" "))
        elif word == ">":
            del is_argument[-1:]
        elif not any(is_argument):
            kept += word
    return kept


def read_profile(path, only_reads):
    """Sums a callgrind file: instructions by stage, and the other counts by name."""
    names, sums = {}, collections.Counter()
    lines = iter(path.read_text().splitlines())
    for line in lines:
        if named := re.match(r"(c?fn)=\((\d+)\) ?(.*)", line):
            name = names.setdefault(named[2], "'".join(map(plain_name, named[3].split("'"))))
            if named[1] == "cfn":
                callee = name
            else:
                function, stage = name, next(stage for stage, frame in STAGES.items() if re.search(frame, name))
                is_left_out = re.search(LEFT_OUT, name) or (only_reads and re.search(PERIODIC, name))
        elif line.startswith("calls="):
            next(lines)  # what the calls have cost, which is counted at the callee
            for what, called in CALLS.items():
                if re.match(called, callee) and not re.match(called, function) and not is_left_out:
                    sums[what] += int(line[6:].split()[0])
        elif re.match(r"[\d+*-]", line) and not is_left_out:
            _, instructions, system_calls, *_ = *line.split(), 0, 0
            sums.update({stage: int(instructions), "instructions": int(instructions)})
            if not re.match(CALLS["clock reads"], function):  # those enter the kernel only under valgrind
                sums["system calls"] += int(system_calls)
    return sums


def count(binary):
    callgrind = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", "--separate-callers=100", "--collect-systime=yes", "--callgrind-out-file=profile"]
    with node(binary, *callgrind) as (work, pid):
        run("vgdb", f"--pid={pid}", "instrumentation", "on")
        for part, load in enumerate(LOADS, 1):
            send(load, 20, seed=1)
            run("vgdb", f"--pid={pid}", "zero")
            send(load, load.transactions, seed=2)
            run("vgdb", f"--pid={pid}", "dump")
            yield read_profile(work / f"profile.{part}", only_reads=not re.search("UPDATE|DELETE", load.script))


def context_switches(binary):
    with node(binary) as (_, pid):
        def switches():
            threads = pathlib.Path(f"/proc/{pid}/task").glob("*/status")
            return {t: sum(map(int, re.findall(r"ctxt_switches:\s*(\d+)", t.read_text()))) for t in threads}

        for load in LOADS:
            before = switches()
            send(load, load.transactions, seed=2)
            yield sum(n - before.get(thread, 0) for thread, n in switches().items())


def check(columns):
    failed = False
    for load, sums in zip(LOADS, columns, strict=True):
        instructions = (sums["instructions"] - sums["runtime"]) // load.transactions
        print(f"{load.name}: {instructions:,} instructions, at most {load.instructions_max:,}")
        if not sums["execute"]:
            sys.exit("nothing was counted for execution: does the binary have symbols?")
        failed |= instructions > load.instructions_max
    if failed:
        sys.exit("over the bound; without --check the stages are shown")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=lambda path: pathlib.Path(path).resolve(strict=True))
    parser.add_argument("--check", action="store_true")
    args = parser.parse_args()
    columns = list(count(args.binary))
    if args.check:
        return check(columns)
    for sums, n in zip(columns, list(context_switches(args.binary))):
        sums["context switches"] = n
    print("| One transaction |", " | ".join(load.name for load in LOADS), "|")
    print("|---" * (1 + len(LOADS)) + "|")
    for row in ["instructions", *reversed(STAGES), *CALLS, "system calls", "context switches"]:
        each = (sums[row] / load.transactions for sums, load in zip(columns, LOADS))
        print("|", f"- {row}" if row in STAGES else row, "|", " | ".join(f"{n:,.{int(0 < n < 100)}f}" for n in each), "|")


if __name__ == "__main__":
    main()
