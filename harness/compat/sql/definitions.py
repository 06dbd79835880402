"""Changes the catalog and the settings under stored definitions, on Isochrone and on a live PostgreSQL.

    ISOCHRONE_BIN=target/release/isochrone python3 -m harness.compat.sql.definitions [--seeds 100] [--nodes 3]

Each seed has a database and two sessions. It creates definitions of every kind, and renames, moves, shadows
and drops what they use. SQLSTATEs and what the definitions compute must agree. Finally, Isochrone's dump is
loaded into both servers, and must compute the same again.

A change that either server refuses with 0A000 is undone on both, and counted. So is a name that PostgreSQL
finds taken: Isochrone accepts some, such as an object's own. A call that is ambiguous in PostgreSQL only
because of a variadic function must give what it gives there without that function (ADR 67).
"""

import argparse
import collections
import copy
import random
import re
import subprocess
import sys

from compat.sql.servers import POSTGRES, Answer, Client, cluster, difference, postgres
from harness.compat.sql import definition_cases as cases

DEFINITIONS_AT_FIRST = 15
STEPS = 40
PROBES_PER_STEP = 2
SEEDS_PER_CLUSTER = 20
UNSUPPORTED = "0A000"
AMBIGUOUS_FUNCTION = "42725"
# These are kept apart. Isochrone wants the index when a body is defined, and PostgreSQL only when it runs.
DROPS_KEY, NEEDS_KEY = "DROP CONSTRAINT t_pkey", "ON CONFLICT"
NAME_TAKEN = ("42P07", "42710", "42723")
FUNCTIONS_NAMED_LIKE_DOMAINS = "SELECT FROM pg_proc, pg_type WHERE typtype = 'd' AND proname = typname"
SEQUENCES_NAMED_LIKE_TYPES = (
    "SELECT FROM pg_class, pg_type WHERE relkind = 'S' AND (relnamespace, relname) = (typnamespace, typname)"
)
FUNCTIONS_LIKE_RANGE_CONSTRUCTORS = """
    SELECT FROM pg_proc, pg_type t JOIN pg_range ON rngtypid = t.oid
    WHERE (pronamespace, proname, pronargs) = (typnamespace, typname, 2) AND prosrc <> 'range_constructor2'
    AND proargtypes[0] = rngsubtype AND proargtypes[1] = rngsubtype"""
HIDE_VARIADIC_FUNCTION = """DO $$ DECLARE f regprocedure; BEGIN
    FOR f IN SELECT oid FROM pg_proc WHERE provariadic = 'bigint'::regtype LOOP
        EXECUTE format('ALTER FUNCTION %s RENAME TO hidden', f);
    END LOOP; END $$"""

Pair = tuple[Client, Client]  # PostgreSQL's session, and ours.


class DifferenceError(Exception):
    """The servers disagree, which ends the seed."""


def rolled_back(client: Client, sql: str) -> Answer:
    answer: Answer = client.ask(f"BEGIN; {sql}")
    client.ask("ROLLBACK")
    return answer


def administer(port: int, sql: str) -> None:
    if (answer := Client(port).ask(sql)).state:
        sys.exit(f"{sql}: {answer.message}")


def tool(name: str, port: int, database: str, *args: str, script: str = "") -> str:
    command = [
        f"{POSTGRES}/{name}",
        *args,
        f"postgres://root@127.0.0.1:{port}/{database}",
    ]
    done = subprocess.run(command, input=script, capture_output=True, text=True, check=False)
    if done.returncode:
        raise DifferenceError(f"{name}: {done.stderr}")
    return done.stdout


class Seed:
    def __init__(
        self,
        seed: int,
        theirs: int,
        gateways: list[int],
        counts: collections.Counter[str],
    ) -> None:
        self.rng, self.database, self.counts = (
            random.Random(seed),
            f"seed{seed}",
            counts,
        )
        self.ports = theirs, gateways[-1]
        self.sessions = [
            (
                Client(theirs, self.database),
                Client(gateways[n % len(gateways)], self.database),
            )
            for n in range(2)
        ]
        self.catalog = cases.Catalog()
        self.probes: dict[str, str] = {}  # Each with the statement that made its definition.
        self.history: list[str] = []

    def compare(self, want: Answer, got: Answer, what: str) -> None:
        if reason := difference(want, got, ordered=False):
            raise DifferenceError(f"{reason}\n    {what}")

    def apply(self, pair: Pair, sql: str) -> bool:
        """Runs statements on both servers, and says whether they took effect."""
        want, got = (client.ask(f"BEGIN; {sql}") for client in pair)
        if want.state != got.state and UNSUPPORTED in (want.state, got.state):
            server, answer = ("Isochrone", got) if got.state == UNSUPPORTED else ("PostgreSQL", want)
            self.counts[f"refused by {server}: {' '.join(answer.message.split()[:5])} ..."] += 1
        elif want.state in NAME_TAKEN and got.state in (None, *NAME_TAKEN):
            self.counts["names that are taken"] += 1
        else:
            self.compare(want, got, sql)
        took_effect = not want.state and not got.state
        want, got = (client.ask("COMMIT" if took_effect else "ROLLBACK") for client in pair)
        self.compare(want, got, sql)
        if took_effect:
            self.history.append(f"/* session {self.sessions.index(pair)} */ {sql};")
        return took_effect

    def define(self, pair: Pair, name: str) -> None:
        # PostgreSQL takes a call of a domain's name for a cast. Isochrone has no such casts.
        if pair[0].ask(FUNCTIONS_NAMED_LIKE_DOMAINS).rows:
            return
        rng = self.rng
        kind = rng.choice([*cases.KINDS, *["view"] * 6, "reader", "writer"])
        template, probe = cases.KINDS[kind]
        # PostgreSQL reads the literals of a prepared statement anew after any change of the catalog.
        value = cases.value(rng, cases.NAMED + ([] if kind == "prepared" else cases.DATED))
        # A permanent definition cannot use a temporary object here.
        has_temporary = pair[0].ask("SELECT WHERE pg_my_temp_schema() <> 0").rows
        qualified = bool(has_temporary) or rng.random() < 0.3
        first = pair[0].ask(self.catalog.fill(f"SELECT ({value.replace('@x', '2')})::int", qualified))
        if first.state or first.rows[0][0] is None:
            return
        value = value.replace("@x", cases.OPERANDS.get(kind, "2"))
        query, write = (rng.choice(all).replace("@x", f"({value})") for all in (cases.QUERIES, cases.WRITES))
        sql = template.format(
            n=name,
            v=value,
            c=f"{value} = {int(first.rows[0][0])}",
            query=query,
            write=write,
        )
        if NEEDS_KEY in sql and any(DROPS_KEY in earlier for earlier in self.history):
            return
        if "@h" in template:
            self.catalog.objects[name] = cases.with_parts("TABLE", name, "k a b", "kept")
            self.apply(pair, self.catalog.fill(cases.HOLDER.replace("@h", f"@{name}")))
        sql = self.catalog.fill(sql.replace("@h", f"@{name}"), qualified)
        # Earlier changes make some templates invalid, in ways that are for fuzz.py to compare.
        trial = f"{sql}; DEALLOCATE {name}" if kind == "prepared" else sql
        if not rolled_back(pair[0], trial).state and self.apply(pair, sql):
            self.probes[probe.format(n=name).replace("@h", f"@{name}")] = sql
            self.counts["definitions"] += 1

    def change(self, pair: Pair) -> None:
        changed = copy.deepcopy(self.catalog)
        sql = changed.change(self.rng)
        if DROPS_KEY in sql and any(NEEDS_KEY in definition for definition in self.probes.values()):
            return
        if self.apply(pair, sql):
            self.counts["dropped keys"] += DROPS_KEY in sql
            self.catalog = changed
            self.counts["changes"] += 1

    def execute_under_other_settings(self, pair: Pair) -> None:
        value = cases.value(self.rng, cases.DATED).replace("@x", "2")
        change = cases.setting(self.rng, ["datestyle", "timezone", "intervalstyle"])
        self.apply(pair, f"PREPARE dated AS SELECT {value}; {change}; EXECUTE dated")
        self.apply(pair, "DEALLOCATE dated")

    def probe(self, pair: Pair, probes: list[str], where: str = "") -> None:
        for probe in probes:
            sql = self.catalog.fill(probe)
            want, got = (rolled_back(client, sql) for client in pair)
            if want.state == AMBIGUOUS_FUNCTION and not got.state:
                want = rolled_back(pair[0], f"{HIDE_VARIADIC_FUNCTION}; {sql}")
            # A prepared statement can lose several of its names, and either may be reported.
            if not ("EXECUTE" in sql and want.state and got.state):
                self.compare(want, got, f"{where}{sql}\n    {self.probes[probe]}")
            self.counts["probes"] += 1

    def reload(self) -> None:
        # PostgreSQL allows these after a rename, but cannot load its own dump of them.
        for clash in SEQUENCES_NAMED_LIKE_TYPES, FUNCTIONS_LIKE_RANGE_CONSTRUCTORS:
            if self.sessions[0][0].ask(clash).rows:
                return
        dump = tool("pg_dump", self.ports[1], self.database)
        self.history.append(re.sub(r"(?m)^(--.*)?\n", "", dump))
        for server, port in zip(["PostgreSQL", "Isochrone"], self.ports, strict=True):
            database = f"{self.database}_copy"
            administer(port, f"CREATE DATABASE {database}")
            tool(
                "psql",
                port,
                database,
                "-Xqb1",
                "-v",
                "ON_ERROR_STOP=1",
                "-f",
                "-",
                script=dump,
            )
            pair = Client(self.ports[0], self.database), Client(port, database)
            self.probe(pair, list(self.probes), f"after loading the dump into {server}: ")
        self.counts["dumps"] += 1

    def run(self) -> None:
        rng = self.rng
        for port in self.ports:
            administer(port, f"CREATE DATABASE {self.database}")
        if not self.apply(self.sessions[0], cases.SETUP):
            raise DifferenceError("the objects cannot be created")
        for step in range(DEFINITIONS_AT_FIRST + STEPS):
            pair, draw = rng.choice(self.sessions), rng.random()
            if step < DEFINITIONS_AT_FIRST or draw < 0.15:
                self.define(pair, f"d{step}")
                continue
            if draw < 0.3:
                self.apply(pair, cases.setting(rng, list(cases.SETTINGS)))
            elif draw < 0.35:
                self.execute_under_other_settings(pair)
            else:
                self.change(pair)
            self.probe(
                rng.choice(self.sessions),
                rng.choices(list(self.probes), k=PROBES_PER_STEP),
            )
        for pair in self.sessions:
            self.probe(pair, list(self.probes))
        self.reload()


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=10, help="how many")
    parser.add_argument("--nodes", type=int, default=1, help="each session has a gateway of its own")
    parser.add_argument(
        "--history",
        action="store_true",
        help="print the statements before a difference",
    )
    options = parser.parse_args()
    counts = collections.Counter({"differ": 0})
    seeds = range(options.seed, options.seed + options.seeds)
    for first in range(0, len(seeds), SEEDS_PER_CLUSTER):
        with postgres() as theirs, cluster(options.nodes) as gateways:
            for port in theirs, gateways[0]:
                administer(port, "CREATE ROLE reader")
            for number in seeds[first : first + SEEDS_PER_CLUSTER]:
                seed = Seed(number, theirs, gateways, counts)
                try:
                    seed.run()
                except DifferenceError as error:
                    counts["differ"] += 1
                    history = seed.history if options.history else []
                    print(*history, f"seed {number}: {error}", sep="\n", flush=True)
    print(*(f"{n:6} {what}" for what, n in sorted(counts.items())), sep="\n")
    return not counts["differ"]


if __name__ == "__main__":
    sys.exit(not main())
