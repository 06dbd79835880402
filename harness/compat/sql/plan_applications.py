"""What applications add to the plan fuzzer's queries: policies, stable functions, and writes of many rows.

Each of the roles has policies of its own, which are drawn from the seed. A policy reads only tables that come
before its own in `POLICIES`, or that have none, so that none is recursive.
"""

import dataclasses
import random
from collections.abc import Iterator
from typing import Any

from harness.compat.sql.measure import Statement
from harness.compat.sql.plan_conditions import Relation, where
from harness.compat.sql.plan_queries import KINDS, Block, Generator, Query
from harness.compat.sql.plan_schema import EVENTS, OLD_ORDERS, ORDERS, USERS, Data

ROLES = 8
POLICY_SHARE, FUNCTION_SHARE = 0.2, 0.15  # Of the queries.
BULK_ROWS = 100, 1000  # The two sizes of a statement whose messages are counted.
FUNCTIONS = [
    "tenant() RETURNS int LANGUAGE sql STABLE AS $$SELECT current_setting('app.tenant')::int$$",
    "me() RETURNS int LANGUAGE plpgsql STABLE AS $$BEGIN RETURN current_setting('app.me')::int; END$$",
    "is_admin() RETURNS bool LANGUAGE plpgsql STABLE AS $$BEGIN RETURN me() = 0; END$$",
    "kept(value anyelement) RETURNS anyelement LANGUAGE plpgsql STABLE AS $$BEGIN RETURN value; END$$",
    """team() RETURNS int[] LANGUAGE sql STABLE SECURITY DEFINER AS
        $$SELECT array_agg(id) || me() FROM users WHERE manager_id = me()$$""",
    """team_members() RETURNS SETOF int LANGUAGE sql STABLE SECURITY DEFINER AS
        $$SELECT id FROM users WHERE manager_id = me() OR id = me()$$""",
]
SESSION = "SET app.tenant = 1; SET app.me = 2"
OF_USER = [
    "user_id = me()",
    "user_id = (SELECT me())",
    "user_id = ANY (team())",
    "user_id IN (SELECT team_members())",
    "user_id IN (SELECT id FROM users WHERE tenant_id = tenant())",
    "EXISTS (SELECT FROM users WHERE users.id = user_id AND users.tenant_id = tenant())",
]
POLICIES = {
    USERS.name: [
        "tenant_id = tenant()",
        "tenant_id IN (tenant(), tenant() + 1)",
        "id = me() OR manager_id = me()",
        "is_admin() OR tenant_id = tenant()",
        "active OR EXISTS (SELECT FROM profiles WHERE user_id = id AND visits > me())",
    ],
    ORDERS.name: ["tenant_id = tenant()", "agent_id = me() OR tenant_id = tenant()", "paid", *OF_USER],
    EVENTS.name: ["seen", "EXISTS (SELECT FROM orders WHERE orders.id = order_id)", *OF_USER],
}


def definitions(seed: int) -> Iterator[str]:
    rng = random.Random(f"policies {seed}")
    yield from (f"CREATE FUNCTION {function}" for function in FUNCTIONS)
    yield "GRANT ALL ON ALL TABLES IN SCHEMA public TO PUBLIC"
    yield from (f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY" for table in POLICIES)
    for role in range(ROLES):
        yield f"CREATE ROLE role{role}"
        for table, conditions in POLICIES.items():
            for n, condition in enumerate(rng.sample(conditions, rng.choice([1, 1, 2]))):
                kind = "RESTRICTIVE" if n and rng.random() < 0.3 else "PERMISSIVE"
                yield f"CREATE POLICY p{role}_{n} ON {table} AS {kind} TO role{role} USING ({condition})"
    yield SESSION


class ApplicationGenerator(Generator):
    kinds = {**KINDS, "copy": 2, "bulk": 3}  # noqa: RUF012

    def __init__(self, data: Data, seed: int, number: int, variant: int) -> None:
        super().__init__(data, seed, number, variant)
        self.role = f"role{self.shape.randrange(ROLES)}" if self.chance(POLICY_SHARE) else None
        self.calls = self.chance(FUNCTION_SHARE)

    def query(self) -> Query:
        query = super().query()
        writes = query.kind in ("write", "copy", "bulk")
        statement = dataclasses.replace(query.statement, writes=writes)
        query = dataclasses.replace(query, statement=statement, role=self.role)
        if query.kind == "bulk":
            query.statement, query.larger = (sized(statement, rows) for rows in BULK_ROWS)
        return query

    def operand(self, r: Relation, column: str, value: Any, typed: bool = False) -> str:
        if self.calls and self.chance(0.5):
            return f"kept({super().operand(r, column, value, True)})"
        return super().operand(r, column, value, typed)

    def copy(self) -> str:
        block = self.few(ORDERS)
        return self.copied(f"SELECT DISTINCT {block.root['*']} {block}")

    def copied(self, orders: str) -> str:
        """Writes some orders, each of which the query gives once."""
        update = "UPDATE SET total = orders.total + {}.total"
        match self.weighted(insert=2, by_key=2, by_unique=2, skip=1, merge=1):
            case "insert":
                return f"INSERT INTO {OLD_ORDERS.name} {orders} RETURNING id"
            case "by_key":
                return f"INSERT INTO orders {orders} ON CONFLICT (id) DO {update.format('excluded')}"
            case "by_unique":
                action = f"{update.format('excluded')} RETURNING id, total"
                return f"INSERT INTO orders {orders} ON CONFLICT (ref) DO {action}"
            case "skip":
                return f"INSERT INTO orders {orders} ON CONFLICT DO NOTHING"
        # MERGE is not supported for a table whose policies bind the role.
        self.role = None
        source = f"(SELECT * FROM ({orders}) s) s ON s.id = orders.id"
        return f"MERGE INTO orders USING {source} WHEN MATCHED THEN {update.format('s')}"

    def bulk(self) -> str:
        """A statement on the first `:rows` rows of a table."""
        form = self.weighted(annotated=3, joined=3, filtered=2, update=2, delete=1, copy=3)
        r = self.relation(ORDERS if form == "copy" else self.pick(ORDERS, USERS))
        block = Block([r], f"{r.table.name} {r.alias}", [f"{r['id']} <= :rows", *self.filters(r)])
        match form:
            case "annotated":
                return f"SELECT {r['id']}, {self.annotation(r)} {block}"
            case "joined":
                self.join(block, self.chance(0.5))
                return f"SELECT {self.outputs(block)} {block}"
            case "copy":
                return self.copied(f"SELECT * {block}")
        if form == "filtered" or self.chance(0.4):
            block.conditions.append(self.related_filter(r))
        measure = r.table.measure
        return {
            "filtered": f"SELECT count(*) {block}",
            "update": f"UPDATE {block.source} SET {measure} = {r[measure]} + 1{where(block.conditions)}",
            "delete": f"DELETE {block}",
        }[form]


def sized(statement: Statement, rows: int) -> Statement:
    return dataclasses.replace(statement, sql=statement.sql.replace(":rows", str(rows)))
