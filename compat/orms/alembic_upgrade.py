"""Alembic generates migrations between versions of a model. After each it must find no difference."""
import sqlalchemy as sa
from alembic.autogenerate import compare_metadata, produce_migrations, render_python_code
from alembic.migration import MigrationContext
from alembic.operations import Operations
from sqlalchemy import Column
from sqlalchemy.dialects import postgresql


def model(later):
    metadata = sa.MetaData()
    people = sa.Table(
        "people",
        metadata,
        Column("id", sa.Integer, primary_key=True),
        Column("mail", sa.String(200 if later else 80), nullable=not later, unique=True, comment="where to write"),
        Column("mood", sa.Enum("sad", "glad", name="mood"), server_default="glad"),
        Column("key", sa.Uuid, server_default=sa.func.gen_random_uuid(), index=later),
        Column("tags", postgresql.ARRAY(sa.Text), server_default="{}"),
        Column("data", postgresql.JSONB),
        Column("seen" if later else "made", sa.DateTime(timezone=True), server_default=sa.func.now()),
        comment="customers" if later else None,
    )
    sa.Index("by_mail", sa.func.lower(people.c.mail), people.c.id.desc(), postgresql_where=people.c.id > 0)
    sa.Index("by_data", people.c.data, postgresql_using="gin")
    sa.Table(
        "orders",
        metadata,
        Column("id", sa.BigInteger, sa.Identity(start=10), primary_key=True),
        Column("person", sa.ForeignKey("people.id", ondelete="CASCADE" if later else None, deferrable=True)),
        Column("n", sa.BigInteger if later else sa.Integer, server_default="2" if later else "1"),
        Column("price", sa.Numeric(8, 2)),
        Column("gross", sa.Numeric, sa.Computed("price * 1.2")),
        sa.CheckConstraint("price > 0"),
        sa.UniqueConstraint("person", "n", name="once"),
    )
    return metadata


# Alembic drops tables in any order, whatever refers to them. So they go one at a time.
only_people = model(False)
only_people.remove(only_people.tables["orders"])
engine = sa.create_engine("postgresql+psycopg://")
for n, metadata in enumerate([model(False), model(True), model(False), only_people, sa.MetaData()]):
    with engine.begin() as connection:
        context = MigrationContext.configure(connection, opts={"compare_server_default": True, "include_schemas": True})
        steps = produce_migrations(context, metadata).upgrade_ops
        assert not steps.is_empty()
        code = render_python_code(steps, migration_context=context)
        exec("if True:\n    " + code, {"op": Operations(context), "sa": sa, "postgresql": postgresql})
        assert not (left := compare_metadata(context, metadata)), left
        for table, row in zip(metadata.sorted_tables, [{"mail": f"m{n}", "data": {"n": n}}, {"person": n + 1, "price": 5}]):
            connection.execute(table.insert(), row)
