"""The lower half of the plan fuzzer's grammar: constants, sources of rows, conditions and orders.

Two generators of random numbers are used. `shape` decides the text, and `constants` the values in it, so that
one statement can be drawn again with other constants.
"""

import dataclasses
import datetime
import random
import uuid
from collections.abc import Sequence
from decimal import Decimal
from typing import Any, TypeVar

from harness.compat.sql.plan_schema import LINKS, ORDERS, TENANTS, Data, Index, Link, Row, Table

T = TypeVar("T")
Order = list[tuple[str, str]]  # Columns with their directions.
INTEGERS = "smallint", "int", "bigint"
TEXTS = "text", "varchar"
REVERSED = {"ASC": "DESC", "DESC": "ASC", "DESC NULLS LAST": "ASC NULLS FIRST"}


@dataclasses.dataclass
class Relation:
    """A table under an alias. A column may also be the indexed expression lower(email)."""

    table: Table
    alias: str

    def __getitem__(self, column: str) -> str:
        return column.replace("(", f"({self.alias}.") if "(" in column else f"{self.alias}.{column}"

    def type(self, column: str) -> str:
        return self.table.types.get(column, "text")

    def qualify(self, condition: str) -> str:
        return condition.replace("@", self.alias + ".")

    def listed(self, columns: Sequence[str]) -> str:
        return ", ".join(self[column] for column in columns)

    def sorted_by(self, order: Order) -> str:
        return ", ".join(f"{self[column]} {direction}" for column, direction in order)


def where(conditions: Sequence[str]) -> str:
    return " WHERE " + " AND ".join(conditions) if conditions else ""


def beyond(value: Any, steps: int) -> Any:
    """A value that is a few rows further in an index."""
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, datetime.datetime):
        return value + datetime.timedelta(minutes=30 * steps)
    if isinstance(value, datetime.date):
        return value + datetime.timedelta(days=steps)
    if isinstance(value, uuid.UUID):
        return uuid.UUID(int=min(value.int + (steps << 112), (1 << 128) - 1))
    if isinstance(value, str):
        return value + "z"
    return value + (Decimal(steps) / 20 if isinstance(value, Decimal) else steps)


class Conditions:
    WRAPPED_SHARE = 0.16  # Of sources that are not a plain table.

    def __init__(self, data: Data, seed: int, number: int, variant: int) -> None:
        self.data = data
        self.shape = random.Random(f"{seed} {number}")
        self.constants = random.Random(f"{seed} {number} {variant}")
        self.binds = self.chance(0.35)
        self.parameters: list[tuple[Any, str]] = []  # Values and their types. Not all end up in the text.
        self.with_queries: list[str] = []
        self.aliases = 0

    def chance(self, share: float) -> bool:
        return self.shape.random() < share

    def pick(self, *choices: T) -> T:
        return self.shape.choice(choices)

    def weighted(self, **weights: float) -> str:
        return self.shape.choices(list(weights), list(weights.values()))[0]

    def alias(self, letter: str) -> str:
        self.aliases += 1
        return f"{letter}{self.aliases}"

    def relation(self, table: Table) -> Relation:
        return Relation(table, self.alias(table.name[0]))

    def sample(self, table: Table, columns: Sequence[str]) -> Row:
        """A row of the table, if possible with no NULL in these columns."""
        for _ in range(30):
            row = self.data.row(table, self.constants.randint(1, self.data.size(table)))
            row["lower(email)"] = row.get("email", "").lower()
            if all(row[column] is not None for column in columns):
                break
        return row

    def constant(self, value: Any, kind: str, typed: bool = False) -> str:
        """A literal or a parameter. `typed` is for places where the server could not infer its type."""
        if self.binds:
            self.parameters.append((value, kind))
            text = f"${len(self.parameters)}"
        elif isinstance(value, int | Decimal):
            return str(value).lower()
        else:
            text = "NULL" if value is None else f"'{value}'"
        return f"{text}::{kind}" if typed else text

    def operand(self, r: Relation, column: str, value: Any, typed: bool = False) -> str:
        """A constant that is compared with a column."""
        return self.constant(value, r.type(column), typed or self.chance(0.15))

    def some(self, r: Relation, column: str) -> str:
        return self.operand(r, column, self.sample(r.table, [column])[column])

    def row_of(self, r: Relation, columns: Sequence[str], row: Row, typed: bool = False) -> str:
        return "(" + ", ".join(self.operand(r, column, row[column], typed) for column in columns) + ")"

    def array(self, r: Relation, column: str, rows: list[Row]) -> str:
        if self.chance(0.3):
            return "ARRAY[" + ", ".join(self.operand(r, column, row[column], True) for row in rows) + "]"
        elements = ",".join("NULL" if row[column] is None else f'"{row[column]}"' for row in rows)
        return self.constant("{" + elements + "}", r.type(column) + "[]", True)

    def named(self, query: str, hint: str = "") -> str:
        """Adds a WITH query, which must not refer to an outer row."""
        name = self.alias("w")
        self.with_queries.append(f"{name} AS {hint}({query})")
        return name

    def nested(self, query: str) -> str:
        return self.named(query) if self.chance(0.4) else f"({query})"

    def source(self, r: Relation) -> str:
        return f"{self.wrapped(r.table) if self.chance(self.WRAPPED_SHARE) else r.table.name} {r.alias}"

    def wrapped(self, table: Table) -> str:
        """Something with the columns of the table, in which its key still tells rows apart."""
        inner = self.relation(table)
        match self.weighted(view=4, barrier=0.3, function=1, union=3 * (table is ORDERS), query=5, join=2):
            case "view":
                return f"live_{table.name}"
            case "barrier":
                return f"guarded_{table.name}"
            case "function":
                return f"list_{table.name}()"
            case "union":
                return self.pick("all_orders", "(SELECT * FROM old_orders UNION ALL SELECT * FROM orders)")
            case "join" if links := self.links(table, many=False):
                other, on = self.follow(inner, self.pick(*links))
                join = f"{self.source(inner)} LEFT JOIN {other.table.name} {other.alias} ON {on}"
                return self.nested(f"SELECT {inner['*']} FROM {join}")
        return self.nested(f"SELECT * FROM {self.source(inner)}{where(self.filters(inner))}")

    def links(self, table: Table, many: bool | None = None) -> list[Link]:
        """The links that lead to few rows. A tenant may own much of a table."""
        links = [link for link in LINKS if link.source is table and table is not TENANTS]
        return [link for link in links if many in (None, link.many)]

    def follow(self, r: Relation, link: Link) -> tuple[Relation, str]:
        other = self.relation(link.target)
        return other, " = ".join(self.shape.sample([other[link.target_column], r[link.column]], 2))

    def equal(self, r: Relation, column: str, value: Any) -> str:
        left, integer = r[column], r.type(column) in INTEGERS
        form = self.weighted(plain=30, flipped=2, optional=3, late=1, sum=integer, call=integer, rare=1)
        if form == "call":
            return f"same({left}, {self.constant(value, r.type(column), True)})"
        if form == "sum":
            return f"{left} = {self.constant(value, r.type(column), True)} + 1"
        right = self.operand(r, column, value, form not in ("plain", "flipped"))
        return {
            "plain": f"{left} = {right}",
            "flipped": f"{right} = {left}",
            "optional": f"({right} IS NULL OR {left} = {right})",
            "late": f"{left} = (SELECT {right})",
            "rare": self.pick(
                f"NOT ({left} <> {right})",
                f"{left} = coalesce({right}, {left})",
                f"CASE WHEN {right} IS NULL THEN true ELSE {left} = {right} END",
                f"(1 = 0 OR {left} = {right})",
            ),
        }[form]

    def between(self, r: Relation, column: str, value: Any) -> str:
        if r.type(column) in TEXTS and self.chance(0.7):
            return f"{r[column]} LIKE {self.constant(value and value[:-1] + '%', 'text')}"
        if r.type(column) == "timestamptz" and self.chance(0.3):
            start = self.operand(r, column, value, True)
            return f"{r[column]} >= {start} AND {r[column]} < {start} + interval '3 hours'"
        low, high = (self.operand(r, column, beyond(value, n) if n else value) for n in (0, self.pick(2, 9)))
        if self.chance(0.4):
            return f"{r[column]} BETWEEN {low} AND {high}"
        return f"{r[column]} {self.pick('>', '>=')} {low} AND {r[column]} {self.pick('<', '<=')} {high}"

    def samples(self, table: Table, columns: Sequence[str]) -> list[Row]:
        return [self.sample(table, columns) for _ in range(self.pick(1, 2, 2, 3, 3, 5, 8, 20))]

    def batch_table(self, r: Relation, columns: Sequence[str]) -> str:
        """VALUES or unnest() with values of these columns."""
        rows = self.samples(r.table, columns)
        if self.chance(0.5):
            return "(VALUES " + ", ".join(self.row_of(r, columns, row, True) for row in rows) + ")"
        return "unnest(" + ", ".join(self.array(r, column, rows) for column in columns) + ")"

    def batch(self, r: Relation, columns: Sequence[str]) -> str:
        rows, first, single = self.samples(r.table, columns), columns[0], len(columns) == 1
        match self.weighted(list=5 * single, array=4 * single, rows=4 * (not single), terms=1.5, table=1):
            case "list":
                return f"{r[first]} IN ({', '.join(self.operand(r, first, row[first]) for row in rows)})"
            case "array":
                return f"{r[first]} = ANY ({self.array(r, first, rows)})"
            case "rows":
                return f"({r.listed(columns)}) IN ({', '.join(self.row_of(r, columns, row) for row in rows)})"
            case "terms":
                terms = ([f"{r[c]} = {self.operand(r, c, row[c])}" for c in columns] for row in rows[:8])
                return "(" + " OR ".join(map(" AND ".join, terms)) + ")"
        return f"({r.listed(columns)}) IN (SELECT * FROM {self.batch_table(r, columns)} {self.alias('v')})"

    def lookup(self, r: Relation) -> str:
        """A condition for which one index finds few rows."""
        index = self.pick(r.table.indexes[0], *r.table.indexes)
        columns = index.columns[: self.pick(index.selective, index.selective, len(index.columns))]
        row, last = self.sample(r.table, columns), columns[-1]
        terms = [self.equal(r, column, row[column]) for column in columns[:-1]]
        ranges = 0.3 if r.type(last) == "uuid" or last == "priority" else 3
        match self.weighted(equal=5, range=ranges, batch=3, lists=len(terms), null=3 * (last == "agent_id")):
            case "equal":
                terms.append(self.equal(r, last, row[last]))
            case "range":
                terms.append(self.between(r, last, row[last]))
            case "batch":
                terms = [self.batch(r, columns)]
            case "lists":
                terms = [f"{r[c]} IN ({self.operand(r, c, row[c])}, {self.some(r, c)})" for c in columns[:-1]]
                terms.append(self.between(r, last, row[last]))
            case "null":
                terms.append(f"({r[last]} IS NULL{self.pick('', f' OR {r[last]} = {self.some(r, last)}')})")
        if len(terms) == index.selective == 2 and self.chance(0.08):
            del terms[0]  # The leading column has few values, and can be skipped over.
        if index.where and index.where != f"@{last} IS NOT NULL":
            terms.append(r.qualify(index.where))
        self.shape.shuffle(terms)
        return " AND ".join(terms)

    def selective(self, r: Relation, depth: int = 2) -> str:
        """A condition that leaves few rows, which a good plan finds without reading many more."""
        links = [link for link in self.links(r.table) if link.target is not TENANTS]
        match self.weighted(lookup=12, either=2, related=1.5 * depth * bool(links), first=0.4 * depth):
            case "either":
                return "(" + " OR ".join(self.lookup(r) for _ in range(self.pick(2, 2, 3))) + ")"
            case "related":
                link = self.pick(*links)
                other, on = self.follow(r, link)
                body = self.source(other) + where([self.selective(other, depth - 1), *self.filters(other)])
                keys = f"{other[link.target_column]} FROM {body}"
                return {
                    "exists": f"EXISTS (SELECT 1 FROM {body} AND {on})",
                    "within": f"{r[link.column]} {self.pick('IN', 'IN', '= ANY')} (SELECT {keys})",
                    "distinct": f"{r[link.column]} IN (SELECT DISTINCT {keys})",
                    "array": f"{r[link.column]} = ANY (ARRAY(SELECT {keys}))",
                }[self.weighted(exists=4, within=5, distinct=1, array=1)]
            case "first":
                return f"({r.listed(r.table.key)}) IN ({self.first_keys(r.table)})"
        return self.lookup(r)

    def filter(self, r: Relation) -> str:
        """A condition that usually leaves a good part of the rows."""
        category, nullable = self.pick(*r.table.categories), self.pick(*r.table.nullable)
        match self.weighted(scope=4, equal=3, list=2, other=1, measure=2, null=1, absent=1, true=1, either=1):
            case "scope":
                return r.qualify(r.table.scope)
            case "equal" if r.type(category) == "bool":
                return r[category] + self.pick("", " = true", " IS TRUE", " IS NOT FALSE")
            case "equal":
                return f"{r[category]} = {self.some(r, category)}"
            case "list":
                return f"{r[category]} IN ({', '.join(self.some(r, category) for _ in range(3))})"
            case "other":
                return f"NOT ({r[nullable]} = {self.some(r, nullable)} AND {r[nullable]} IS NOT NULL)"
            case "measure":
                return f"{r[r.table.measure]} {self.pick('>=', '<=', '<>')} {self.some(r, r.table.measure)}"
            case "null":
                return f"{r[nullable]} IS NOT NULL"
            case "absent":
                absent = self.constant(None, r.type(category), True)
                return f"({absent} IS NULL OR {r[category]} = {absent})"
            case "true":
                return self.pick("1 = 1", "true", "('true')")
        return f"({self.filter(r)} OR {self.filter(r)})"

    def filters(self, r: Relation) -> list[str]:
        return [self.filter(r) for _ in range(self.pick(0, 0, 0, 0, 1, 1, 1, 2))]

    def related_filter(self, r: Relation) -> str:
        link = self.pick(*self.links(r.table))
        other, on = self.follow(r, link)
        source, filters = self.source(other), self.filters(other)
        match self.weighted(exists=4, absent=4 * link.many, within=2, count=link.many):
            case "exists":
                return f"EXISTS (SELECT 1 FROM {source}{where([on, *filters])}{self.pick('', ' LIMIT 1')})"
            case "absent":
                return f"NOT EXISTS (SELECT 1 FROM {source}{where([on, self.filter(other)])})"
            case "within":
                return (
                    f"{r[link.column]} IN (SELECT {other[link.target_column]} FROM {source}{where(filters)})"
                )
        return f"(SELECT count(*) FROM {source}{where([on, *filters])}) > 0"

    def index_order(self, index: Index, fixed: int) -> Order:
        order = list(zip(index.columns, index.directions, strict=True))[fixed:]
        return [(column, REVERSED[direction]) for column, direction in order] if self.chance(0.4) else order

    def ordered(self, r: Relation) -> tuple[list[str], Order, Row]:
        """Conditions, an order that an index has under them, and a row from which a page may start."""
        index = self.pick(r.table.indexes[0], *r.table.indexes)
        fixed = self.shape.randrange(len(index.columns)) if self.chance(0.3) else index.selective - 1
        row = self.sample(r.table, index.columns)
        conditions = [self.equal(r, column, row[column]) for column in index.columns[:fixed]]
        return conditions + [r.qualify(index.where)] * bool(index.where), self.index_order(index, fixed), row

    def any_order(self, r: Relation) -> Order:
        return [(c, self.pick("ASC", "DESC")) for c in self.shape.sample(r.table.columns, self.pick(1, 1, 2))]

    def total(self, r: Relation, order: Order) -> Order:
        """Breaks ties by the primary key."""
        direction = order[-1][1].split()[0] if self.chance(0.8) else "ASC"
        return order + [(column, direction) for column in r.table.key if column not in dict(order)]

    def after(self, r: Relation, order: Order, row: Row) -> str:
        """The condition of a page by key."""
        columns = [column for column, _ in order]
        signs = [">" if direction.startswith("ASC") else "<" for _, direction in order]
        if len(set(signs)) == 1 and self.chance(0.65):
            return f"({r.listed(columns)}) {signs[0]}{self.pick('', '', '=')} {self.row_of(r, columns, row)}"
        values = [self.operand(r, column, row[column]) for column in columns]
        equal = [f"{r[column]} = {value}" for column, value in zip(columns, values, strict=True)]
        past = [f"{r[column]} {signs[n]} {values[n]}" for n, column in enumerate(columns)]
        expanded = " OR ".join(" AND ".join([*equal[:n], past[n]]) for n in range(len(order)))
        return self.pick("", f"{r[columns[0]]} {signs[0]}= {values[0]} AND ") + f"({expanded})"

    def limit(self, offsets: float = 0) -> str:
        count = self.constant(self.constants.choice([1, 1, 5, 10, 10, 20, 21, 25, 50]), "bigint")
        skipped = self.constant(self.constants.choice([0, 2, 10, 20, 40, 200]), "bigint")
        offset = f" OFFSET {skipped}" if self.chance(offsets) else ""
        return f"{offset} FETCH FIRST {count} ROWS ONLY" if self.chance(0.1) else f" LIMIT {count}{offset}"

    def first_keys(self, table: Table) -> str:
        r = self.relation(table)
        conditions, order, _ = self.ordered(r)
        select = f"SELECT {r.listed(table.key)} FROM {table.name} {r.alias}{where(conditions)}"
        return f"{select} ORDER BY {r.sorted_by(self.total(r, order))}{self.limit()}"
