"""Runs PostgreSQL's isolation specs on Isochrone and on a live PostgreSQL, and prints where they differ.

Each spec runs on one node and with its sessions dealt over three, at READ COMMITTED and at REPEATABLE READ.
That level is the sessions' default, and replaces SERIALIZABLE where a spec names it. Compared are the rows,
tags and SQLSTATE of each step, which steps wait after each step, and the final rows of all tables. Notices
and plans are not compared. A permutation ends early, and is counted apart, if a deadlock has another victim
or if Isochrone runs a statement outside a block again where PostgreSQL reports 40001.
If NOWAIT or SKIP LOCKED may have overtaken the release of a lock, the permutation is repeated once, and
counted apart too.

isolation.ini lists the specs that cannot run or may differ, with reasons. Any other difference fails.
"""

import argparse
import collections
import configparser
import contextlib
import fnmatch
import hashlib
import pickle
import random
import re
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from compat.sql.servers import cluster, postgres
from harness.compat.sql.interleave import (
    Difference,
    Failure,
    Follower,
    Recorder,
    Rest,
    Session,
    Step,
    abandon,
)

HERE = Path(__file__).parent
LEVELS = ["read committed", "repeatable read"]
CONTROL = "(control)"  # The session that runs a spec's own setup and teardown.
LARGE_SPEC = "multiple-row-versions"  # It loads, indexes and reads a million rows, so it runs alone.
SETUP_SECONDS_MAX = 400
TOKEN = re.compile(r'#[^\n]*|(\{[^}]*\}|"[^"]*"|\([^)]*\)|[\w$]+)')
SERIALIZABLE = re.compile(r"(isolation\s+level\s+|isolation\s*=\s*')serializable", re.IGNORECASE)

Permutation = tuple[str, ...]  # Names of steps. One that may end by a timeout is followed by `*`.


@dataclass
class Spec:
    """A spec file. The README in PostgreSQL's src/test/isolation describes the syntax."""

    name: str
    text: str
    unread: list[str]  # Tables whose final rows are not compared.
    sessions: list[str] = field(default_factory=list)
    setup: list[Step] = field(default_factory=list)
    teardown: list[Step] = field(default_factory=list)
    steps: dict[str, Step] = field(default_factory=dict)
    listed: list[list[str]] = field(default_factory=list)

    def __post_init__(self) -> None:
        tokens, session = filter(None, TOKEN.findall(self.text)), CONTROL
        for token in tokens:
            if token == "session":
                session = next(tokens).strip('"')
                self.sessions.append(session)
            elif token in ("setup", "teardown"):
                getattr(self, token).append(Step(session, next(tokens)[1:-1].strip()))
            elif token == "step":
                name = next(tokens).strip('"')
                self.steps[name] = Step(session, next(tokens)[1:-1].strip())
            elif token == "permutation":
                self.listed.append([])
            elif token.startswith("("):  # Other markers order the output of PostgreSQL's own runner.
                self.listed[-1][-1] += "*" if "*" in token else ""
            else:
                self.listed[-1].append(token.strip('"'))

    def permutations(self) -> list[Permutation]:
        """Those that the spec lists, or else all interleavings of its sessions."""
        queues = [[name for name, step in self.steps.items() if step.session == s] for s in self.sessions]
        return [tuple(names) for names in self.listed] or list(interleavings(queues))


def interleavings(queues: list[list[str]]) -> Iterator[Permutation]:
    if not any(queues):
        yield ()
    for n, queue in enumerate(queues):
        if queue:
            for rest in interleavings([*queues[:n], queue[1:], *queues[n + 1 :]]):
                yield (queue[0], *rest)


class Database:
    """Where one spec runs on one server. It is made at its first use, and again after a failed teardown."""

    def __init__(self, ports: list[int], spec: Spec, level: str) -> None:
        self.ports, self.spec, self.level = ports, spec, level
        self.name, self.made = spec.name.replace("-", "_"), False

    def administer(self, sql: str) -> None:
        with contextlib.closing(Session(self.ports[0], "postgres")) as session:
            session.must(sql)

    def close(self) -> None:
        if self.made:
            self.made = False
            self.administer(f"DROP DATABASE {self.name} WITH (FORCE)")

    @contextlib.contextmanager
    def prepared(self) -> Iterator[tuple[dict[str, Session], list[Session]]]:
        """Yields new sessions that have run the setup, and an idle session at each node."""
        if not self.made:
            self.administer(f"CREATE DATABASE {self.name}")
            self.made = True
        with contextlib.ExitStack() as stack:

            def connect(node: int, name: str) -> Session:
                session = Session(
                    self.ports[node % len(self.ports)],
                    self.name,
                    default_transaction_isolation=self.level,
                    application_name=f"isolation/{self.spec.name}/{name}",
                )
                stack.callback(session.close)
                return session

            sessions = {name: connect(n, name) for n, name in enumerate([CONTROL, *self.spec.sessions])}
            try:
                for step in self.spec.setup:
                    sessions[step.session].must(step.text, SETUP_SECONDS_MAX)
                yield sessions, [connect(n, "monitor") for n in range(len(self.ports))]
            finally:
                abandon(sessions.values())
                for session in sessions.values():  # Closing it would release them only some time later.
                    if "advisory" in self.spec.text and session.connected:
                        session.must("SELECT pg_advisory_unlock_all()")
                errors = [
                    sessions[CONTROL].ask(s.text).state for s in self.spec.teardown if s.session == CONTROL
                ]
                left = sessions[CONTROL].must("SELECT 1 FROM pg_tables WHERE schemaname = 'public'").rows
                stack.close()
                if left or any(errors):
                    self.close()


def record(database: Database, permutation: Permutation) -> list[Rest]:
    """PostgreSQL's trace. It ends early if the permutation gives a step to a session that waits."""
    spec = database.spec
    with database.prepared() as (sessions, monitors):
        recorder = Recorder(sessions, monitors[0])
        steps = [(spec.steps[name.rstrip("*")], name.endswith("*")) for name in permutation]
        steps += [(step, False) for step in spec.teardown if step.session != CONTROL]
        for step, times_out in steps:
            if step.session in recorder.waits:
                return recorder.trace
            recorder.run(step, timeout_seconds=times_out)
        if not recorder.waits:
            for name in spec.sessions:
                if not sessions[name].idle:
                    recorder.run(Step(name, "ROLLBACK"))
            tables = "SELECT quote_ident(tablename) FROM pg_tables WHERE schemaname = 'public'"
            recorder.run(Step(CONTROL, tables))
            for (table,) in sessions[CONTROL].answer.rows:
                if table not in spec.unread:
                    recorder.run(Step(CONTROL, f"TABLE {table}"))
        return recorder.trace


def without_waits(trace: list[Rest], steps: set[Step]) -> list[Rest]:
    """The trace, without the demand that these steps wait."""
    last, relaxed = {}, []
    for rest in trace:
        last[rest.step.session] = rest.step
        relaxed.append(
            rest._replace(waits={s: wait for s, wait in rest.waits.items() if last[s] not in steps})
        )
    return relaxed


class Oracle:
    """PostgreSQL's traces. A cached one is used until the spec or the code that records it changes."""

    def __init__(self, port: int, cache: Path) -> None:
        self.port, self.cache = port, cache
        cache.mkdir(parents=True, exist_ok=True)
        with contextlib.closing(Session(port, "postgres")) as session:
            version = session.must("SELECT version()").rows
        self.source = [version, *((HERE / name).read_text() for name in ("isolation.py", "interleave.py"))]

    def trace(self, database: Database, permutation: Permutation) -> list[Rest]:
        key = repr([self.source, database.spec, database.level, permutation])
        path = self.cache / hashlib.sha256(key.encode()).hexdigest()
        if not path.exists():
            path.with_suffix(".new").write_bytes(pickle.dumps(record(database, permutation)))
            path.with_suffix(".new").rename(path)
        trace: list[Rest] = pickle.loads(path.read_bytes())
        return trace


def follow(database: Database, trace: list[Rest]) -> Difference | None:
    with database.prepared() as (sessions, monitors):
        return Follower(sessions, monitors).follow(trace)


def may_overtake_a_release(trace: list[Rest], found: Difference) -> bool:
    """Does a step that waits for no lock differ, right after the end of another session's transaction?"""
    if found.kind != "answer" or found.at == 0:
        return False
    last, step = trace[found.at - 1].step, trace[found.at].step
    return bool(
        last.session != step.session
        and re.search(r"\b(COMMIT|ROLLBACK|ABORT|END)\b", last.text, re.IGNORECASE)
        and re.search("NOWAIT|SKIP LOCKED", step.text, re.IGNORECASE)
    )


@dataclass
class Run:
    """The comparison on one cluster."""

    args: argparse.Namespace
    exceptions: configparser.ConfigParser
    oracle: Oracle
    ports: list[int]

    def check(self, path: Path) -> tuple[str, collections.Counter[str]]:
        """Runs a spec at each level, and prints the outcome. Returns it, and counts of permutations."""
        listed = next(
            (
                dict(self.exceptions[names])
                for names in self.exceptions.sections()
                if any(fnmatch.fnmatch(path.stem, name) for name in names.split())
            ),
            {},
        )
        counts: collections.Counter[str] = collections.Counter()
        report: list[str] = []
        if listed.keys() == {"reason"}:
            return "not run", counts
        text = path.read_text()
        for pattern in filter(None, listed.get("remove", "").splitlines()):
            text = re.sub(pattern, "", text, flags=re.IGNORECASE)
        for level in self.args.level or LEVELS:
            spec = Spec(path.stem, SERIALIZABLE.sub(rf"\1{level}", text), listed.get("unread", "").split())
            try:
                for verdict, why in self.compare(spec, level, listed):
                    counts[verdict] += 1
                    report += [f"    {level}: {why}"] if verdict == "differ" else []
            except Failure as error:
                counts["differ"] += 1
                report.append(f"    {level}: {error}")
        outcome = "differ" if counts["differ"] else "alike with changes" if listed else "alike"
        summary = ", ".join(f"{n} {verdict}" for verdict, n in sorted(counts.items()))
        print(
            "\n".join([f"{path.stem}, {len(self.ports)} node(s): {summary}", *report[: self.args.examples]]),
            flush=True,
        )
        return outcome, counts

    def compare(self, spec: Spec, level: str, listed: dict[str, str]) -> Iterator[tuple[str, str]]:
        skipped, omitted, early = (
            re.compile("|".join(listed.get(key, "").split())) for key in ("skip", "omit", "early")
        )
        chosen = [p for p in spec.permutations() if not any(skipped.fullmatch(n.rstrip("*")) for n in p)]
        if self.args.sample and self.args.sample < len(chosen):
            seed = f"{self.args.seed} {spec.name} {level} {len(self.ports)}"
            chosen = random.Random(seed).sample(chosen, self.args.sample)
        theirs, ours = Database([self.oracle.port], spec, level), Database(self.ports, spec, level)
        with contextlib.closing(theirs), contextlib.closing(ours):
            for permutation in chosen:
                permutation = tuple(n for n in permutation if not omitted.fullmatch(n))
                trace = self.oracle.trace(theirs, permutation)
                trace = without_waits(trace, {s for name, s in spec.steps.items() if early.fullmatch(name)})
                found = follow(ours, trace)
                if found and may_overtake_a_release(trace, found) and not (found := follow(ours, trace)):
                    yield "alike when repeated", ""
                    continue
                if not found or found.kind == "victim":
                    yield "with another victim" if found else "alike", ""
                    continue
                if (
                    found.want
                    and found.want.state == "40001"
                    and not found.want.in_block
                    and found.kind != "hangs"
                ):
                    yield "run again", ""
                    continue
                names = (
                    [*permutation[: found.at], f"[{permutation[found.at]}]"]
                    if found.at < len(permutation)
                    else [*permutation, f"[{trace[found.at].step.text}]"]
                )
                yield "differ", f"{' '.join(names)}\n        {found}"


def main() -> bool:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("directory", type=Path, help="src/test/isolation/specs of PostgreSQL 15's source")
    parser.add_argument("specs", nargs="*", help="names or patterns of specs, such as 'fk-*' (default: all)")
    parser.add_argument("--nodes", type=int, action="append", help="the cluster's size (default: 1 and 3)")
    parser.add_argument("--level", choices=LEVELS, action="append", help="(default: both)")
    parser.add_argument("--sample", type=int, help="run at most this many permutations per spec and level")
    parser.add_argument("--seed", type=int, default=0, help="selects the sample")
    parser.add_argument("--examples", type=int, default=3, help="how many differences to print per spec")
    parser.add_argument("--jobs", type=int, default=4, help="how many specs run at once")
    parser.add_argument(
        "--cache",
        type=Path,
        default=Path.home() / ".cache/isochrone-isolation",
        help="where PostgreSQL's answers are kept",
    )
    args = parser.parse_args()
    paths = sorted({path for name in args.specs or ["*"] for path in args.directory.glob(name + ".spec")})
    if not paths:
        parser.error(f"no such spec in {args.directory}")
    exceptions = configparser.ConfigParser(interpolation=None)
    exceptions.read_string((HERE / "isolation.ini").read_text())
    failed = False
    with postgres() as port:
        oracle = Oracle(port, args.cache)
        for size in args.nodes or [1, 3]:
            with cluster(size) as ports, ThreadPoolExecutor(args.jobs) as pool:
                check = Run(args, exceptions, oracle, ports).check
                results = list(pool.map(check, [path for path in paths if path.stem != LARGE_SPEC]))
                results += [check(path) for path in paths if path.stem == LARGE_SPEC]
            specs = collections.Counter(outcome for outcome, _ in results)
            permutations = sum((counts for _, counts in results), collections.Counter[str]())
            for what, counts in ("specs", specs), ("permutations", permutations):
                print(f"{what} on {size} node(s):", ", ".join(f"{n} {k}" for k, n in sorted(counts.items())))
            failed |= specs["differ"] > 0
    return failed


if __name__ == "__main__":
    sys.exit(main())
