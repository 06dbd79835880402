"""The upper half of the plan fuzzer's grammar: joins and whole statements, as ORMs write them.

Every statement has one right answer and raises no error. A LIMIT follows a total order, or else only the sort
keys are compared.
"""

import dataclasses
import re

from psycopg.postgres import types

from harness.compat.sql.measure import Statement
from harness.compat.sql.plan_conditions import Conditions, Relation, where
from harness.compat.sql.plan_schema import EVENTS, ITEMS, ORDERS, PRODUCTS, PROFILES, TENANTS, USERS, Table

# Each kind is a method of Generator. The numbers are weights.
KINDS = {
    "find": 22,
    "page": 24,
    "count": 8,
    "exists": 4,
    "group": 5,
    "group_page": 2,
    "distinct": 4,
    "extremes": 4,
    "batch_join": 4,
    "joined_page": 4,
    "joined_groups": 2,
    "ranked": 2,
    "combined": 3,
    "document": 2,
    "ancestors": 0.5,
    "write": 9,
    "report": 0.5,
}


@dataclasses.dataclass
class Query:
    kind: str
    statement: Statement
    ordered: bool
    compared_columns: int | None  # If the order has ties, only these leading columns are determined.
    role: str | None = None  # Whose policies apply.
    larger: Statement | None = None  # The same statement for more rows.


@dataclasses.dataclass
class Block:
    """The FROM and WHERE of a query."""

    relations: list[Relation]
    source: str
    conditions: list[str]
    tie_breakers: list[str] = dataclasses.field(default_factory=list)  # The keys of joins to many rows.

    @property
    def root(self) -> Relation:
        return self.relations[0]

    def __str__(self) -> str:
        return f"FROM {self.source}{where(self.conditions)}"


def oid(kind: str) -> int:
    info = types[re.sub(r"^int$", "int4", kind.removesuffix("[]"))]
    return info.array_oid if kind.endswith("[]") else info.oid


class Generator(Conditions):
    """Makes one query."""

    kinds = KINDS
    is_ordered = False
    compared_columns: int | None = None

    def query(self) -> Query:
        kind = self.weighted(**self.kinds)
        sql = getattr(self, kind)()
        if self.with_queries:
            sql = f"WITH {'RECURSIVE ' * (kind == 'ancestors')}{', '.join(self.with_queries)} {sql}"
        used = list(dict.fromkeys(re.findall(r"\$(\d+)", sql)))
        sql = re.sub(r"\$(\d+)", lambda match: f"${used.index(match[1]) + 1}", sql)
        parameters = [self.parameters[int(n) - 1] for n in used]
        values = tuple(None if value is None else str(value).encode() for value, _ in parameters)
        oids = tuple(oid(name) for _, name in parameters) if self.chance(0.5) else ()
        statement = Statement(sql, values, oids, writes=kind == "write")
        return Query(kind, statement, self.is_ordered, self.compared_columns)

    def table(self) -> Table:
        return self.shape.choices([ORDERS, USERS, ITEMS, EVENTS, PRODUCTS, PROFILES], [16, 8, 4, 4, 2, 1])[0]

    def join(self, block: Block, outer: bool, many: bool | None = None) -> Relation | None:
        """Joins one more table. Only one join leads to many rows, so that results stay small."""
        r = self.pick(block.root, *block.relations)
        if not (links := self.links(r.table, False if block.tie_breakers else many)):
            return None
        link = self.pick(*links)
        other, on = self.follow(r, link)
        if link.many and outer and self.chance(0.3):
            order = other.sorted_by(self.total(other, self.any_order(other)))
            for index in other.table.indexes:
                if index.columns[:-1] == [link.target_column]:
                    order = other.sorted_by(self.total(other, self.index_order(index, 1)))
            top = f"SELECT * FROM {self.source(other)} WHERE {on} ORDER BY {order} LIMIT {self.pick(1, 3)}"
            block.source += f" {self.pick('LEFT ', '')}JOIN LATERAL ({top}) {other.alias} ON true"
        elif link.many and self.chance(0.05):
            call = f"{other.table.name}_by_{link.target_column}({r[link.column]})"
            block.source += f" CROSS JOIN LATERAL {call} {other.alias}"
        else:
            on += f" AND {self.filter(other)}" if self.chance(0.15) else ""
            block.source += f" {'LEFT ' * outer}JOIN {self.source(other)} ON {on}"
            if outer and link.many and self.chance(0.12):
                block.conditions.append(f"{other[link.target_column]} IS NULL")
            elif self.chance(0.2):
                block.conditions.append(self.filter(other))
        block.relations.append(other)
        block.tie_breakers += [other[column] for column in other.table.key if link.many]
        return other

    def extend(self, block: Block, many: bool | None = None) -> Block:
        for _ in range(self.pick(0, 0, 0, 0, 1, 1, 1, 2, 3)):
            self.join(block, self.chance(0.5), many)
        block.conditions += self.filters(block.root)
        if self.chance(0.12):
            block.conditions.append(self.related_filter(block.root))
        self.shape.shuffle(block.conditions)
        return block

    def few(self, table: Table | None = None) -> Block:
        """A block with few rows. The condition that makes them few may be on a joined table."""
        r = self.relation(table or self.table())
        block = Block([r], self.source(r), [])
        other = self.join(block, outer=False) if self.chance(0.2) else None
        by_other = other and other.table is not TENANTS
        block.conditions.append(self.selective(other, 1) if other and by_other else self.selective(r))
        return self.extend(block, False if by_other else None)

    def aggregate(self, r: Relation) -> str:
        measure, column = r[r.table.measure], r[self.pick(*r.table.columns)]
        return self.pick(
            *["count(*)"] * 4,
            f"count({column})",
            f"count(DISTINCT {column})",
            f"coalesce(sum({measure}), 0)",
            f"{self.pick('min', 'max', 'sum', 'avg')}({measure})",
            f"count(*) FILTER (WHERE {r.qualify(r.table.scope)})",
        )

    def annotation(self, r: Relation) -> str:
        """A correlated subquery for the select list."""
        other, on = self.follow(r, self.pick(*self.links(r.table)))
        body = f"FROM {self.source(other)}{where([on, *self.filters(other)])}"
        column = other[self.pick(*other.table.columns)]
        order = other.sorted_by(self.total(other, self.any_order(other)))
        return self.pick(
            f"(SELECT {self.aggregate(other)} {body})",
            f"EXISTS (SELECT 1 {body})",
            f"(SELECT {column} {body} ORDER BY {order} LIMIT 1)",
            f"(SELECT coalesce(json_agg({column} ORDER BY {order}), '[]') {body})",
        )

    def outputs(self, block: Block) -> str:
        shown = [block.root, *(r for r in block.relations[1:] if self.chance(0.7))]
        outputs = [
            r.listed(self.pick(["*"], r.table.key, self.shape.sample(r.table.columns, 2))) for r in shown
        ]
        return ", ".join([*outputs, self.annotation(block.root)] if self.chance(0.12) else outputs)

    def find(self) -> str:
        block = self.few()
        if self.chance(0.55):
            return f"SELECT {self.outputs(block)} {block}"
        self.is_ordered, r = True, block.root
        order = self.total(r, self.pick(self.any_order(r), [(r.table.key[0], self.pick("ASC", "DESC"))]))
        keys = ", ".join([r.sorted_by(order), *block.tie_breakers])
        outputs = self.outputs(block) + ", count(*) OVER ()" * self.chance(0.08)
        return f"SELECT {outputs} {block} ORDER BY {keys}{self.pick('', self.limit(0.1), self.limit())}"

    def page(self) -> str:
        self.is_ordered, r = True, self.relation(self.table())
        conditions, order, row = self.ordered(r)
        ties, by_key = self.chance(0.2), self.chance(0.45)
        order = order if ties else self.total(r, order)
        conditions += [self.after(r, order, row)] if by_key else []
        block = self.extend(Block([r], self.source(r), conditions), self.pick(False, False, None))
        outputs, keys = self.outputs(block), ", ".join([r.sorted_by(order), *block.tie_breakers])
        if ties:
            self.compared_columns = len(order)
            outputs, keys = f"{r.listed(list(dict(order)))}, {outputs}", r.sorted_by(order)
        return f"SELECT {outputs} {block} ORDER BY {keys}{self.limit(0 if by_key else 0.5)}"

    def plain_page(self, r: Relation) -> str:
        conditions, order, row = self.ordered(r)
        order = self.total(r, order)
        conditions += [self.after(r, order, row)] if self.chance(0.4) else self.filters(r)
        block = Block([r], self.source(r), conditions)
        return f"SELECT * {block} ORDER BY {r.sorted_by(order)}{self.limit(0.2)}"

    def joined_page(self) -> str:
        """Eager loading takes the page in a subquery, and joins collections to it."""
        r = self.relation(self.table())
        block = Block([r], f"{self.nested(self.plain_page(r))} {r.alias}", [])
        for _ in range(self.pick(1, 2)):
            self.join(block, self.chance(0.8))
        return f"SELECT {self.outputs(block)} {block}"

    def count(self) -> str:
        block = self.few()
        match self.weighted(plain=6, wrapped=2, distinct=1, capped=1):
            case "wrapped":
                offset = self.pick("", " OFFSET 0")
                return f"SELECT count(*) FROM (SELECT {self.outputs(block)} {block}{offset}) s"
            case "distinct":
                return f"SELECT count(*) FROM (SELECT DISTINCT {block.root['*']} {block}) s"
            case "capped":
                return f"SELECT count(*) FROM (SELECT 1 AS one {block}{self.limit()}) s"
        aggregates = (self.aggregate(self.pick(*block.relations)) for _ in range(self.pick(1, 1, 2)))
        return f"SELECT {', '.join(aggregates)} {block}"

    def exists(self) -> str:
        r = self.relation(self.table())
        block = self.few() if self.chance(0.7) else self.extend(Block([r], self.source(r), []))
        return self.pick(f"SELECT 1 AS one {block} LIMIT 1", f"SELECT EXISTS (SELECT 1 {block})")

    def group(self) -> str:
        block = self.few()
        r = self.pick(*block.relations)
        keys = r.listed(self.pick(r.table.key, [self.pick(*r.table.categories)], r.table.categories[:2]))
        sql = f"SELECT {self.aggregate(block.relations[-1])}, {keys} {block} GROUP BY {keys}"
        sql += " HAVING count(*) > 1" * self.chance(0.2)
        self.is_ordered = self.chance(0.5)
        return f"{sql} ORDER BY {self.pick('', '1 DESC, ')}{keys}{self.limit()}" if self.is_ordered else sql

    def group_page(self) -> str:
        self.is_ordered, r = True, self.relation(self.table())
        conditions, order, row = self.ordered(r)
        conditions += [self.after(r, order[:1], row)] if self.chance(0.4) else []
        block, key = Block([r], self.source(r), conditions), r[order[0][0]]
        other = self.join(block, outer=True) if self.chance(0.4) else None
        groups = f"SELECT {key}, {self.aggregate(other or r)} {block} GROUP BY {key}"
        return f"{groups} ORDER BY {r.sorted_by(order[:1])}{self.limit(0.2)}"

    def distinct(self) -> str:
        if self.chance(0.5):
            block = self.few()
            return (
                f"SELECT DISTINCT {block.root[self.pick('*', self.pick(*block.root.table.columns))]} {block}"
            )
        self.is_ordered, r = True, self.relation(self.table())
        conditions, order, _ = self.ordered(r)
        block = Block([r], self.source(r), conditions if self.chance(0.7) else [self.selective(r)])
        key, total = r[order[0][0]], r.sorted_by(self.total(r, order))
        return self.pick(
            f"SELECT DISTINCT {key} {block} ORDER BY {r.sorted_by(order[:1])}{self.limit()}",
            f"SELECT DISTINCT ON ({key}) * {block} ORDER BY {total}{self.limit()}",
        )

    def extremes(self) -> str:
        r = self.relation(self.table())
        conditions, order, row = self.ordered(r)
        while r.type(order[0][0]) in ("uuid", "bool"):
            conditions, order, row = self.ordered(r)
        conditions += [self.after(r, order[:1], row)] if self.chance(0.25) else []
        column, block = r[order[0][0]], Block([r], self.source(r), conditions)
        outputs = self.shape.sample([f"min({column})", f"max({column})"], self.pick(1, 2))
        if self.chance(0.2):
            return f"SELECT * FROM {block.source}" + where(
                [*conditions, f"{column} = (SELECT {outputs[0]} {block})"]
            )
        if not conditions and r.type(r.table.key[0]) != "uuid" and self.chance(0.4):
            outputs.append(f"max({r[r.table.key[0]]})")
        return f"SELECT {', '.join(outputs)} {block}"

    def batch_source(self, r: Relation) -> tuple[str, str]:
        """A list of keys under the alias v, and the condition that joins it."""
        index = self.pick(r.table.indexes[0], *(index for index in r.table.indexes if not index.where))
        columns = index.columns[: self.pick(index.selective, len(index.columns))]
        names = ", ".join(f"k{n}" for n in range(len(columns)))
        on = " AND ".join(f"{r[column]} = v.k{n}" for n, column in enumerate(columns))
        return f"{self.batch_table(r, columns)} v ({names})", on

    def batch_join(self) -> str:
        r = self.relation(self.table())
        (keys, on), source = self.batch_source(r), self.source(r)
        join = self.pick(f"{keys} JOIN {source}", f"{keys} LEFT JOIN {source}", f"{source} JOIN {keys}")
        block = self.extend(Block([r], f"{join} ON {on}", []), many=False)
        return f"SELECT v.k0, {self.outputs(block)} {block}"

    def joined_groups(self) -> str:
        """Prisma counts a relation in a grouped subquery, into which the condition has to move."""
        r = self.relation(self.pick(USERS, ORDERS, PRODUCTS))
        link = self.pick(*self.links(r.table, many=True))
        other = self.relation(link.target)
        key, block = other[link.target_column], Block([other], self.source(other), self.filters(other))
        groups = self.nested(f"SELECT {key} AS k, {self.aggregate(other)} AS n {block} GROUP BY {key}")
        if self.chance(0.3):
            keys = ", ".join(self.some(r, link.column) for _ in range(2))
            return f"SELECT * FROM {groups} g WHERE k IN ({keys})"
        condition = f"{r[link.column]} = {self.some(r, link.column)}" if self.chance(0.9) else self.lookup(r)
        join = f"{self.source(r)} {self.pick('LEFT ', '')}JOIN {groups} g ON g.k = {r[link.column]}"
        return f"SELECT {r['*']}, coalesce(g.n, 0) FROM {join} WHERE {condition}"

    def ranked(self) -> str:
        """The first rows of each parent, by a window function."""
        link = self.pick(*self.links(self.pick(USERS, ORDERS), many=True))
        r, column = self.relation(link.target), link.target_column
        window = f"PARTITION BY {r[column]} ORDER BY {r.sorted_by(self.total(r, self.any_order(r)))}"
        inside = [self.batch(r, [column])] if self.chance(0.6) else []
        outside = [] if inside else [f"{r[column]} = {self.some(r, column)}"]
        ranks = self.nested(f"SELECT *, rank() OVER ({window}) AS n FROM {self.source(r)}{where(inside)}")
        return f"SELECT * FROM {ranks} {r.alias}{where([*outside, 'n <= 3', *self.filters(r)])}"

    def combined(self) -> str:
        table, arms = self.table(), []
        for _ in range(self.pick(2, 2, 3)):
            if self.chance(0.3):
                arms.append(f"({self.plain_page(self.relation(table))})")
            else:
                block = self.few(table)
                arms.append(f"SELECT {block.root['*']} {block}")
        sql = self.pick(*[" UNION ALL "] * 4, " UNION ", " UNION ", " EXCEPT ", " INTERSECT ").join(arms)
        self.is_ordered = self.chance(0.5)
        return f"{sql} ORDER BY {', '.join(table.columns)}{self.limit()}" if self.is_ordered else sql

    def document(self) -> str:
        """Hasura and PostgREST build nested JSON from lateral subqueries."""
        r = self.relation(self.table())
        source, fields = f"({self.plain_page(r)}) {r.alias}", [f"'id', {r[r.table.key[0]]}"]
        for _ in range(self.pick(1, 2)):
            other, on = self.follow(r, link := self.pick(*self.links(r.table)))
            name = other.alias
            rows = f"(SELECT * FROM {self.source(other)}{where([on, *self.filters(other)])}) {name}"
            value = f"row_to_json({name})"
            value = f"json_agg({value} ORDER BY {other.listed(other.table.key)})" if link.many else value
            source += f" LEFT JOIN LATERAL (SELECT {value} AS body FROM {rows}) j{name} ON true"
            fields.append(f"'{name}', j{name}.body")
        body = f"json_agg(json_build_object({', '.join(fields)}) ORDER BY {r.listed(r.table.key)})"
        return f"SELECT coalesce({body}, '[]') FROM {source}"

    def ancestors(self) -> str:
        r, on = self.relation(USERS), self.pick("u.id = t.manager_id", "u.manager_id = t.id")
        start = f"SELECT id, manager_id, 0 AS level FROM {self.source(r)} WHERE {self.lookup(r)}"
        step = f"SELECT u.id, u.manager_id, level + 1 FROM users u JOIN tree t ON {on} WHERE level < 3"
        self.with_queries.append(f"tree AS ({start} {self.pick('UNION', 'UNION ALL')} {step})")
        return "SELECT * FROM tree"

    def write(self) -> str:
        r, joined = self.relation(self.table()), ""
        key, measure = r.table.key, r.table.measure
        match self.weighted(direct=5, subquery=2, claim=2, join=2, batch=1):
            case "direct":
                conditions = [self.selective(r, 1), *self.filters(r)]
            case "subquery":
                block = self.few(r.table)
                conditions = [f"({r.listed(key)}) IN (SELECT {block.root.listed(key)} {block})"]
            case "claim":
                first = self.first_keys(r.table) + self.pick("", " FOR UPDATE", " FOR UPDATE SKIP LOCKED")
                # PostgreSQL may run a locking subquery again, and would then pass over the changed rows.
                first = f"SELECT * FROM {self.named(first)}" if "FOR UPDATE" in first else first
                conditions = [f"({r.listed(key)}) IN ({first})"]
            case "join":
                links = [link for link in self.links(r.table) if link.target is not TENANTS]
                other, on = self.follow(r, self.pick(*links))
                joined, conditions = self.source(other), [on, self.lookup(other)]
            case _:
                joined, on = self.batch_source(r)
                conditions = [on]
        conditions += [self.related_filter(r)] if self.chance(0.1) else []
        rest = where(conditions) + f" RETURNING {r.listed([*key, measure])}" * self.chance(0.7)
        target = f"{r.table.name} {r.alias}"
        if self.chance(0.35):
            return f"DELETE FROM {target}{joined and ' USING ' + joined}{rest}"
        return f"UPDATE {target} SET {measure} = {r[measure]} + 1{joined and ' FROM ' + joined}{rest}"

    def report(self) -> str:
        """These read a whole table."""
        r = self.relation(self.table())
        block = self.extend(Block([r], self.source(r), []), many=False)
        return f"SELECT {r[self.pick(*r.table.categories)]}, {self.aggregate(r)} {block} GROUP BY 1"
