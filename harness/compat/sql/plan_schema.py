"""The plan fuzzer's tables: a shop with tenants, whose data is skewed and has NULLs.

A row depends only on its table, its number and the scale, so the generator knows the data without a server.
Foreign keys are not declared, so that any row can be deleted.
"""

import dataclasses
import datetime
import random
import uuid
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

Row = dict[str, Any]
EPOCH = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
COPY_ROWS_MAX = 10_000
SHARDS = 4
LINES = 3  # An order has this many items, or none.
WORDS = "amber", "Birch", "cedar", "delta", "Ember", "fjord", "grove", "heath", "iris", "jade", "kelp"


@dataclasses.dataclass
class Index:
    definition: str
    selective: int = 1  # Equalities on this many leading columns leave few rows.
    unique: bool = False
    where: str = ""  # "@" stands for the table's alias and a dot.

    def __post_init__(self) -> None:
        parts = [part.partition(" ") for part in self.definition.split(", ")]
        self.columns = [column for column, _, _ in parts]
        self.directions = [direction or "ASC" for _, _, direction in parts]


@dataclasses.dataclass
class Table:
    name: str
    share: float  # Its rows as a part of the scale.
    definition: str
    indexes: list[Index]  # The first is the primary key.
    scope: str  # A condition that most rows meet, which views and default scopes add.
    categories: list[str]  # The columns with few values.
    measure: str  # A number to sum and to update.

    def __post_init__(self) -> None:
        parts = [part.split() for part in self.definition.split(", ")]
        self.types = {part[0]: part[1].partition("(")[0] for part in parts}
        self.columns = list(self.types)
        self.key = self.indexes[0].columns
        self.nullable = [part[0] for part in parts if "NOT" not in part and part[0] not in self.key]


ORDERS = Table(
    "orders",
    1,
    "id bigint, ref uuid NOT NULL, tenant_id int NOT NULL, user_id int NOT NULL, agent_id int, "
    "status varchar(12) NOT NULL, priority smallint NOT NULL, paid bool NOT NULL, "
    "total numeric(10,2) NOT NULL, created_at timestamptz NOT NULL, shipped_at timestamptz, note text",
    [
        Index("id"),
        Index("ref", unique=True),
        Index("user_id, created_at DESC"),
        Index("agent_id"),
        Index("created_at, id"),
        Index("tenant_id, status, created_at", 3),
        Index("paid, total", 2),
        Index("shipped_at DESC NULLS LAST"),
        Index("priority DESC, id", where="@status = 'new'"),
    ],
    "@status <> 'void'",
    ["status", "priority", "paid", "tenant_id"],
    "total",
)
OLD_ORDERS = dataclasses.replace(ORDERS, name="old_orders", share=0.1)
TENANTS = Table(
    "tenants",
    0.002,
    "id int, slug varchar(30) NOT NULL, tier text NOT NULL, seats int",
    [Index("id"), Index("slug", unique=True)],
    "@tier <> 'closed'",
    ["tier"],
    "seats",
)
USERS = Table(
    "users",
    0.1,
    "id int, tenant_id int NOT NULL, manager_id int, email varchar(60) NOT NULL, name text NOT NULL, "
    "active bool NOT NULL, score int, created_at timestamptz NOT NULL, deleted_at timestamptz",
    [
        Index("id"),
        Index("email", unique=True),
        Index("lower(email)"),
        Index("tenant_id, name", 2),
        Index("manager_id"),
        Index("score DESC, id"),
        Index("created_at", where="@deleted_at IS NULL"),
    ],
    "@deleted_at IS NULL",
    ["active", "tenant_id"],
    "score",
)
PROFILES = Table(
    "profiles",
    0.05,
    "user_id bigint, country varchar(2), visits int NOT NULL, born date",
    [Index("user_id"), Index("country, born", 2)],
    "@visits > 0",
    ["country"],
    "visits",
)
PRODUCTS = Table(
    "products",
    0.05,
    "sku text, category int NOT NULL, title text NOT NULL, price numeric(8,2), listed bool",
    [Index("sku"), Index("category, price", 2), Index("title"), Index("price DESC", where="@listed")],
    "@listed",
    ["category", "listed"],
    "price",
)
ITEMS = Table(
    "items",
    1,
    "order_id bigint, line int, sku varchar(20) NOT NULL, quantity int NOT NULL, discount numeric(4,2)",
    [Index("order_id, line"), Index("sku, order_id")],
    "@quantity > 0",
    ["line", "quantity"],
    "quantity",
)
EVENTS = Table(
    "events",
    0.5,
    "id uuid, order_id bigint, user_id int NOT NULL, kind text NOT NULL, seen bool, weight int, "
    "logged_at timestamptz NOT NULL",
    [
        Index("id"),
        Index("order_id", where="@order_id IS NOT NULL"),
        Index("user_id, logged_at"),
        Index("kind, logged_at DESC, id DESC", 2),
    ],
    "@kind <> 'error'",
    ["kind", "seen"],
    "weight",
)
TABLES = [TENANTS, USERS, PROFILES, PRODUCTS, ORDERS, OLD_ORDERS, ITEMS, EVENTS]


@dataclasses.dataclass
class Link:
    """One direction of a foreign key."""

    source: Table
    column: str
    target: Table
    target_column: str

    @property
    def many(self) -> bool:
        return self.target.key != [self.target_column]


LINKS = [
    link
    for child, column, parent in [
        (USERS, "tenant_id", TENANTS),
        (USERS, "manager_id", USERS),
        (PROFILES, "user_id", USERS),
        (ORDERS, "tenant_id", TENANTS),
        (ORDERS, "user_id", USERS),
        (ORDERS, "agent_id", USERS),
        (ITEMS, "order_id", ORDERS),
        (ITEMS, "sku", PRODUCTS),
        (EVENTS, "order_id", ORDERS),
        (EVENTS, "user_id", USERS),
    ]
    for link in (Link(child, column, parent, parent.key[0]), Link(parent, parent.key[0], child, column))
]


class Data:
    def __init__(self, scale: int) -> None:
        self.scale = scale

    def size(self, table: Table) -> int:
        return max(8, int(self.scale * table.share))

    def row(self, table: Table, n: int) -> Row:
        """Rows are numbered from 1."""
        return dict(zip(table.columns, self.values(table, n), strict=True))

    def values(self, table: Table, n: int) -> list[Any]:
        rng = random.Random(n * 1009 + sum(table.name.encode()))

        def skewed(count: int, power: float = 1.5) -> int:
            return int(count * rng.random() ** power)

        def parent(other: Table, power: float = 1.3) -> int:
            return 1 + skewed(self.size(other), power)

        def optional(value: Any, nulls: float) -> Any:
            return None if rng.random() < nulls else value

        def cents(count: int) -> Decimal:
            return Decimal(skewed(count)).scaleb(-2)

        # Times follow the row's number loosely, and have ties.
        time = EPOCH + datetime.timedelta(minutes=10 * int((n // 2 + skewed(4)) / table.share))
        later = time + datetime.timedelta(hours=skewed(90))
        word = f"{rng.choice(WORDS)} {skewed(self.size(table) // 4, 1)}"
        if table is TENANTS:
            tier = ("free", "team", "closed")[skewed(3, 3)]
            return [n, f"tenant-{n}", tier, optional(skewed(50), 0.2)]
        if table is USERS:
            keys = [n, parent(TENANTS, 3), optional(parent(USERS), 0.3), f"User{n}@example.org"]
            score = optional(skewed(self.size(USERS) // 3), 0.1)
            return [*keys, word, rng.random() < 0.9, score, time, optional(later, 0.9)]
        if table is PROFILES:
            country = ("US", "DE", "FR", "JP", "NZ")[skewed(5, 3)]
            born = datetime.date(1970, 1, 1) + datetime.timedelta(skewed(self.size(table)))
            return [2 * n, optional(country, 0.1), skewed(100), optional(born, 0.2)]
        if table is PRODUCTS:
            listed = optional(rng.random() < 0.9, 0.05)
            return [f"P{n:06}", skewed(30, 2), word, optional(cents(self.scale), 0.05), listed]
        if table is ITEMS:
            keys = [1 + n // LINES * LINES + n // LINES % 2, 1 + n % LINES, f"P{parent(PRODUCTS):06}"]
            return [*keys, skewed(12, 1), optional(cents(50), 0.7)]
        token = uuid.UUID(int=rng.getrandbits(128))
        if table is EVENTS:
            kind = rng.choices(["view", "edit", "login", "error"], [80, 15, 4.8, 0.2])[0]
            keys = [token, optional(parent(ORDERS), 0.4), parent(USERS)]
            return [*keys, kind, optional(rng.random() < 0.7, 0.1), optional(skewed(100), 0.2), time]
        status = rng.choices(["done", "sent", "void", "new", "held"], [82, 12, 4, 1.9, 0.1])[0]
        agent = optional(parent(USERS, 1), min(0.3, 60 / self.scale))
        keys = [n if table is ORDERS else -n, token, parent(TENANTS, 3), parent(USERS), agent]
        facts = [status, skewed(10), rng.random() < 0.95, cents(self.scale)]
        return [*keys, *facts, time, optional(later, 0.1), optional(word, 0.6)]

    def batches(self, table: Table) -> Iterator[bytes]:
        """The table's rows in the text format of COPY."""
        numbers = range(1, self.size(table) + 1)
        for first in range(0, len(numbers), COPY_ROWS_MAX):
            rows = (self.values(table, n) for n in numbers[first : first + COPY_ROWS_MAX])
            lines = ("\t".join([r"\N" if value is None else str(value) for value in row]) for row in rows)
            yield ("\n".join(lines) + "\n").encode()

    def boundaries(self, table: Table, shards: int) -> list[Any]:
        return sorted({self.values(table, self.size(table) * n // shards)[0] for n in range(1, shards)})

    def split(self, table: Table) -> str:
        keys = ", ".join(f"('{key}')" for key in self.boundaries(table, SHARDS))
        return f"ALTER TABLE {table.name} SPLIT AT VALUES {keys}"


def definitions() -> Iterator[str]:
    for table in TABLES:
        name, scoped = table.name, f"SELECT * FROM {table.name} WHERE {table.scope.replace('@', '')}"
        yield f"CREATE TABLE {name} ({table.definition}, PRIMARY KEY ({', '.join(table.key)}))"
        for index in table.indexes[1:]:
            where = f" WHERE {index.where.replace('@', '')}" if index.where else ""
            yield f"CREATE {'UNIQUE ' * index.unique}INDEX ON {name} ({index.definition}){where}"
        yield f"CREATE VIEW live_{name} AS {scoped}"
        yield f"CREATE VIEW guarded_{name} WITH (security_barrier) AS {scoped}"
        yield f"CREATE FUNCTION list_{name}() RETURNS SETOF {name} LANGUAGE sql STABLE AS $${scoped}$$"
    yield "CREATE VIEW all_orders AS SELECT * FROM orders UNION ALL SELECT * FROM old_orders"
    yield "CREATE FUNCTION same(a bigint, b bigint) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT a = b'"
    for link in LINKS:
        if link.many:
            name, column = link.target.name, link.target_column
            yield (
                f"CREATE FUNCTION {name}_by_{column}({link.target.types[column]}) RETURNS SETOF {name} "
                f"LANGUAGE sql STABLE AS 'SELECT * FROM {name} WHERE {column} = $1'"
            )
