"""Extends the plan fuzzer's grammar with what rewrites and key spans tend to get wrong.

These queries often read whole tables, so they are for small ones.
"""

import datetime
from collections.abc import Sequence
from decimal import Decimal
from typing import Any

from harness.compat.sql.plan_conditions import INTEGERS, TEXTS, Order, Relation, where
from harness.compat.sql.plan_queries import KINDS, Block, Generator
from harness.compat.sql.plan_schema import Index, Row, Table

SIGNS = "=", "<>", "<", "<=", ">", ">="
DIRECTIONS = "ASC", "DESC", "ASC NULLS FIRST", "DESC NULLS LAST"
INTEGER_EDGES = 0, -1, 2**15, 2**31 - 1, 2**31, -(2**31) - 1, 2**32 + 1, 2**63 - 1, -(2**63)


class EdgeCaseGenerator(Generator):
    WRAPPED_SHARE = 0.3
    kinds = KINDS | {"outer_joins": 25, "spans": 20, "truth": 6, "grouping_sets": 4, "shared": 3}

    def sample(self, table: Table, columns: Sequence[str]) -> Row:
        row = super().sample(table, columns)
        return row | {column: None for column in columns if self.constants.random() < 0.05}

    def samples(self, table: Table, columns: Sequence[str]) -> list[Row]:
        rows = super().samples(table, columns)[:5]
        return rows + rows[: self.pick(0, 1, 2)]

    def array(self, r: Relation, column: str, rows: list[Row]) -> str:
        if self.chance(0.1):
            return self.constant(self.constants.choice([None, "{}", "{NULL}"]), r.type(column) + "[]", True)
        return super().array(r, column, rows)

    def operand(self, r: Relation, column: str, value: Any, typed: bool = False) -> str:
        """Some constants have another type than the column, or a value that it cannot hold."""
        kind, choice = r.type(column), self.constants.choice
        if kind in ("bool", "uuid") or self.chance(0.85):
            return super().operand(r, column, value, typed or self.binds)
        if kind in TEXTS:
            value = choice(
                [value, "", f"{value} ", str(value)[:-1], f"{value}{'x' * 60}", str(value).upper()]
            )
            return self.constant(value, self.pick(*TEXTS), True)
        if kind in ("date", "timestamptz"):
            if kind == "date":
                value = value and datetime.datetime.combine(value, datetime.time(choice([0, 12])))
            value = choice([value, value, value, "infinity", "-infinity"])
            return self.constant(value, self.pick("date", "timestamp", "timestamptz"), True)
        if self.chance(0.4):
            return self.constant(choice([*INTEGER_EDGES, *[int(value or 0)] * 5]), "bigint", True)
        value = (value or 0) + Decimal(choice(["0.000", "0.000", "0.5", "-0.001", "1e20"]))
        if self.chance(0.4):
            special = choice([str(value)] * 6 + ["NaN", "Infinity", "-Infinity"])
            return self.constant(special, self.pick("float8", "numeric"), True)
        return self.constant(value, "numeric", True)

    def limit(self, offsets: float = 0) -> str:
        count = self.constant(self.constants.choice([0, 1, 1, 2, 3, 7, 7, 30, 30, None]), "bigint")
        skipped = self.constant(self.constants.choice([0, 1, 2, 5, None]), "bigint")
        return f" LIMIT {count}" + f" OFFSET {skipped}" * self.chance(max(offsets, 0.2))

    def index_order(self, index: Index, fixed: int) -> Order:
        order = super().index_order(index, self.pick(fixed, fixed, 0))
        return [(column, self.pick(*DIRECTIONS) if self.chance(0.3) else way) for column, way in order]

    def any_order(self, r: Relation) -> Order:
        return [(column, self.pick(*DIRECTIONS)) for column, _ in super().any_order(r)]

    def equal(self, r: Relation, column: str, value: Any) -> str:
        """Some of these look as if they fixed the column for an order, and do not."""
        equal = super().equal(r, column, value)
        if self.chance(0.8):
            return equal
        return self.pick(
            f"({equal} OR {r[column]} IS NULL)", f"({equal} OR {r[column]} = {self.some(r, column)})"
        )

    def comparison(self, r: Relation, index: Index, row: Row, depth: int) -> str:
        """A condition on the columns of an index. Its constants often come from one row, so bounds meet."""
        if depth and self.chance(0.7):
            a, b = (self.comparison(r, index, row, depth - 1) for _ in range(2))
            either = f"({a} {self.pick('AND', 'OR')} {b})"
            return self.pick(
                *[either] * 5, f"NOT {either}", f"({either} IS NOT {self.pick('TRUE', 'FALSE')})"
            )
        row = row if self.chance(0.6) else self.sample(r.table, index.columns)
        column, sign, negated = self.pick(*index.columns), self.pick(*SIGNS), self.pick("", "NOT ")
        columns = [*index.columns, self.pick(*r.table.columns)][: self.pick(2, 3)]
        left, right = r[column], self.operand(r, column, row[column])
        other = self.pick(*(c for c in [column, *r.table.columns] if r.type(c) == r.type(column)))
        array = self.array(r, column, self.samples(r.table, [column]))
        choices = [
            *[f"{left} {sign} {right}", f"{right} {sign} {left}", f"{left} = {right}"],
            *[f"({r.listed(columns)}) {sign} {self.row_of(r, columns, row)}"] * 3,
            f"{left} {sign} {r[other]}",
            f"{left} IS {negated}NULL",
            f"({r.listed(columns)}) IS {negated}NULL",
            f"{left} IS {negated}DISTINCT FROM {right}",
            f"{left} {negated}BETWEEN {self.pick('', 'SYMMETRIC ')}{right} AND {self.some(r, column)}",
            f"{left} {negated}IN ({right}, {self.pick('NULL', right, r[other], self.some(r, column))})",
            f"{left} {sign} {self.pick('ANY', 'ALL')} ({array})",
            f"{negated}({self.batch(r, columns)})",
            f"coalesce({left}, {right}) {sign} {right}",
            f"{negated}{r.qualify(index.where or r.table.scope)}",
        ]
        if r.type(column) in TEXTS:
            pattern = str(row[column])[: self.pick(0, 2, 5, 99)] + self.pick("%", "_%", "", "%1", r"\%")
            choices += [f"{left} {negated}{self.pick('LIKE', 'ILIKE')} {self.constant(pattern, 'text')}"] * 3
        return f"({self.pick(*choices)})"

    def condition(self, r: Relation, depth: int) -> str:
        index = self.pick(*r.table.indexes)
        return self.comparison(r, index, self.sample(r.table, index.columns), depth)

    def filter(self, r: Relation) -> str:
        return self.condition(r, self.pick(0, 1)) if self.chance(0.4) else super().filter(r)

    def related_filter(self, r: Relation) -> str:
        link = self.pick(*self.links(r.table))
        other, on = self.follow(r, link)
        source, negated = self.source(other), self.pick("", "NOT ")
        left, right = r[link.column], other[link.target_column]
        mine, theirs, sign = r[r.table.measure], other[other.table.measure], self.pick(*SIGNS)
        free = f"FROM {source}{where(self.filters(other))}"
        tied = f"FROM {source}{where([on, *self.filters(self.pick(r, other, other))])}"
        test = self.pick(
            *[f"{left} {negated}IN (SELECT {right} {free})"] * 3,
            f"({left}, {mine}) {negated}IN (SELECT {right}, {theirs} {free})",
            f"{mine} {sign} {self.pick('ANY', 'ALL')} (SELECT {theirs} {tied})",
            f"{mine} {negated}IN (SELECT {theirs} {tied})",
            f"{negated}EXISTS (SELECT 1 {tied} AND {mine} {sign} {theirs})",
            f"{negated}EXISTS (SELECT 1 {tied}{self.pick('', self.limit())})",
            f"{negated}EXISTS (SELECT count(*) {tied}{self.pick('', ' HAVING count(*) > 1')})",
            f"(SELECT {self.aggregate(other)} {tied}) {sign} 0",
        )
        return self.pick(test, test, test, f"({test} OR {self.filter(r)})", f"({test}) IS NOT TRUE")

    def computed(self, r: Relation, column: str) -> str:
        """An expression of the column's type that need not be NULL when the column is."""
        kind = r.type(column)
        value = f"({self.constant(self.sample(r.table, [column])[column], kind, True)})::{kind}"
        choices = [
            value,
            f"coalesce({r[column]}, {value})",
            f"nullif({r[column]}, {value})::{kind}",
            f"CASE WHEN {self.filter(r)} THEN {r[column]} ELSE {value} END",
        ]
        if kind in INTEGERS:
            choices.append(f"(count(*) OVER (PARTITION BY {r[self.pick(*r.table.categories)]}) % 99)::{kind}")
        return self.pick(*choices)

    def wrapped(self, table: Table) -> str:
        """Rows may repeat here, but those with one key are alike, so that an order by key is still total."""
        r = self.relation(table)
        form = self.weighted(usual=4, computed=5, page=1, twice=1, first=1, grouped=1)
        if form == "usual":
            return super().wrapped(table)
        if form == "page":
            return self.nested(self.plain_page(r))
        body = f"FROM {self.source(r)}{where(self.filters(r))}"
        if form == "twice":
            return self.nested(
                f"SELECT * {body} {self.pick('UNION ALL', 'UNION ALL', 'UNION')} SELECT * {body}"
            )
        if form == "first":
            order = self.total(r, self.any_order(r))
            return self.nested(
                f"SELECT DISTINCT ON ({r[order[0][0]]}) * {body} ORDER BY {r.sorted_by(order)}"
            )
        if form == "grouped":
            return self.nested(f"SELECT * {body} GROUP BY {r.listed(table.columns)}")
        changed = self.shape.sample([column for column in table.columns if column not in table.key], 2)
        outputs = (f"{self.computed(r, c)} AS {c}" if c in changed else c for c in table.columns)
        return self.nested(f"SELECT {', '.join(outputs)} {body}")

    def join_tree(self, r: Relation, joins: int) -> tuple[str, list[Relation]]:
        """Joins of any kind and nesting. The list of their relations begins with `r`."""
        if not joins or not self.links(r.table):
            return self.source(r), [r]
        on_left = self.shape.randrange(joins)
        left, lefts = self.join_tree(r, on_left)
        near = self.pick(*(relation for relation in lefts if self.links(relation.table)))
        far, on = self.follow(near, self.pick(*self.links(near.table)))
        right, rights = self.join_tree(far, joins - 1 - on_left)
        kind = self.weighted(LEFT=5, INNER=2, RIGHT=1.5, FULL=1)
        if kind != "FULL" and self.chance(0.08):
            on = self.pick(on.replace("=", "IS NOT DISTINCT FROM"), "false")
        on += f" AND {self.filter(self.pick(*lefts, *rights))}" if self.chance(0.4) else ""
        return f"({left} {kind} JOIN {right} ON {on})", lefts + rights

    def outer_joins(self) -> str:
        source, relations = self.join_tree(self.relation(self.table()), self.pick(1, 2, 2, 3))
        block = Block(relations, source, [])
        for _ in range(self.pick(0, 1, 1, 2)):
            a, b = self.pick(*relations), self.pick(*relations)
            null = f"{a[self.pick(*a.table.columns)]} IS NULL"
            if self.links(a.table) and self.chance(0.2):
                block.conditions.append(self.related_filter(a))
            else:
                block.conditions.append(
                    self.pick(self.filter(a), self.lookup(a), null, f"({null} OR {self.filter(b)})")
                )
        if self.chance(0.25):
            return f"SELECT count(*), {self.aggregate(self.pick(*relations))} {block}"
        sql = f"SELECT {self.outputs(block)} {block}"
        self.is_ordered, first = self.chance(0.6), self.pick(*relations)
        keys = [first.sorted_by(self.ordered(first)[1]), *(r.listed(r.table.key) for r in relations)]
        return f"{sql} ORDER BY {', '.join(keys)}{self.limit()}" if self.is_ordered else sql

    def spans(self) -> str:
        r = self.relation(self.table())
        index = self.pick(*r.table.indexes)
        conditions = [self.comparison(r, index, self.sample(r.table, index.columns), self.pick(0, 1, 2, 3))]
        conditions += [r.qualify(index.where)] if index.where and self.chance(0.7) else []
        sql = f"SELECT {r.listed([*r.table.key, *index.columns])} FROM {self.source(r)}{where(conditions)}"
        sql += f" OR {self.lookup(r)}" if self.chance(0.15) else ""
        self.is_ordered = self.chance(0.5)
        order = self.total(r, self.index_order(index, self.shape.randrange(len(index.columns))))
        return f"{sql} ORDER BY {r.sorted_by(order)}{self.pick('', self.limit())}" if self.is_ordered else sql

    def truth(self) -> str:
        """In the select list, NULL differs from false."""
        r = self.relation(self.table())
        test = self.condition(r, 2) if self.chance(0.4) else self.related_filter(r)
        key, source = r.listed(r.table.key), self.source(r)
        return self.pick(
            f"SELECT {key}, {test} AS t FROM {source}", f"SELECT {key} FROM {source} WHERE {test}"
        )

    def grouping_sets(self) -> str:
        """A condition must not move below a grouping that makes rows or NULLs of its own."""
        r = self.relation(self.table())
        a, b = self.shape.sample(r.table.columns, 2)
        sets = self.pick("ROLLUP ({}, {})", "CUBE ({}, {})", "GROUPING SETS ({}, {}, ())", "{}, {}").format(
            a, b
        )
        groups = f"SELECT {a}, {b}, count(*) FROM {self.source(r)}{where(self.filters(r))} GROUP BY {sets}"
        test = self.pick(
            f"{a} IS NULL", f"{a} {self.pick(*SIGNS)} {self.some(r, a)}", f"{b} IS NOT NULL", "1 = 0"
        )
        return self.pick(f"{groups} HAVING {test}", f"SELECT * FROM ({groups}) g WHERE {test}")

    def shared(self) -> str:
        """The conditions on one use of a WITH query must not reach the other."""
        table = self.table()
        r, a, b = (self.relation(table) for _ in range(3))
        name = self.named(
            f"SELECT * FROM {self.source(r)}", self.pick("", "MATERIALIZED ", "NOT MATERIALIZED ")
        )
        left = f"(SELECT * FROM {name} {a.alias} WHERE {self.lookup(a)}) a"
        right = f"(SELECT * FROM {name} {b.alias} WHERE {self.filter(b)}) b"
        join = f"{left} {self.pick('LEFT', 'FULL', 'INNER')} JOIN {right} USING ({', '.join(table.key)})"
        return f"SELECT * FROM {join} WHERE {table.key[0]} {self.pick(*SIGNS)} {self.some(r, table.key[0])}"
