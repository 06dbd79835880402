"""The options ADMIN, INHERIT and SET of memberships, and the privilege MAINTAIN."""

from collections.abc import Iterator
from random import Random

ROLES = ["r0", "r1", "r2", "r3"]
MEMBERS = """SELECT roleid::regrole, member::regrole, grantor::regrole, admin_option, inherit_option,
    set_option FROM pg_auth_members WHERE member::regrole::text ~ '^r[0-9]' -- 18"""
RIGHTS = """SELECT a.rolname, b.rolname, pg_has_role(a.oid, b.oid, '{}') FROM pg_roles a, pg_roles b
    WHERE a.rolname ~ '^r[0-9]' AND b.rolname ~ '^r[0-9]'"""
PRIVILEGES = "SELECT rolname, has_table_privilege(oid, 't', '{}') FROM pg_roles WHERE rolname ~ '^r[0-9]'"
WORK = ["TABLE t", "REINDEX TABLE t", "REFRESH MATERIALIZED VIEW m", "CLUSTER t USING t_pkey", "ANALYZE t"]
WORK += ["DO $$ BEGIN LOCK t; END $$"]


def grant(rng: Random) -> str:
    """Most memberships point one way, so that few would close a cycle."""
    role, member = sorted(rng.sample(ROLES, 2), reverse=rng.random() < 0.1)
    chosen = rng.sample(["ADMIN", "INHERIT", "SET"], rng.randint(1, 3))
    options = ", ".join(f"{each} {rng.choice(['TRUE', 'FALSE', 'OPTION'])}" for each in chosen)
    privilege = rng.choice(["MAINTAIN", "MAINTAIN", "SELECT", "SELECT, MAINTAIN", "ALL"])
    # Under 15, GRANT ALL keeps the meaning that it has in PostgreSQL 15.
    version = " -- 18" if privilege == "ALL" else ""
    return rng.choice(
        [f"GRANT {role} TO {member} WITH {options}{rng.choice(['', ' GRANTED BY root'])}"] * 4
        + [
            f"GRANT {role} TO {member}",
            f"REVOKE {role} FROM {member}",
            f"REVOKE {chosen[0]} OPTION FOR {role} FROM {member}",
            f"GRANT {privilege} ON t, m TO {role}{version}",
            f"REVOKE {privilege} ON t, m FROM {role}",
            rng.choice([f"GRANT pg_maintain TO {role}", f"REVOKE pg_maintain FROM {role}"]),
        ]
    )


def statements(rng: Random) -> Iterator[str]:
    yield from (f"CREATE ROLE {role} {rng.choice(['INHERIT', 'INHERIT', 'NOINHERIT'])}" for role in ROLES)
    yield "CREATE TABLE t (id int PRIMARY KEY)"
    yield "CREATE MATERIALIZED VIEW m AS SELECT 1 AS one"
    for _ in range(25):
        yield from (grant(rng), grant(rng), MEMBERS)
        yield RIGHTS.format(rng.choice(["USAGE", "MEMBER", "SET", "MEMBER WITH ADMIN OPTION"]))
        yield PRIVILEGES.format(rng.choice(["MAINTAIN", "SELECT"]))
        yield "SELECT relname, unnest(relacl)::text FROM pg_class WHERE relname IN ('t', 'm') -- 18"
        role, user = sorted(rng.sample(ROLES, 2))
        yield from (f"SET SESSION AUTHORIZATION {user}", rng.choice(WORK), f"SET ROLE {role}")
        yield from ("SELECT current_user", rng.choice(WORK), "RESET SESSION AUTHORIZATION")
    # A member with ADMIN passes the role on, and its grants depend on that option.
    yield from (f"REVOKE r0 FROM {role}" for role in ROLES[1:])
    yield from ("GRANT r0 TO r1 WITH ADMIN OPTION", "SET ROLE r1")
    yield from (f"GRANT r0 TO r2 WITH SET {rng.choice(['TRUE', 'FALSE'])}", "RESET ROLE", MEMBERS)
    option, behaviour = rng.choice(["", "ADMIN OPTION FOR "]), rng.choice(["RESTRICT", "CASCADE"])
    yield f"REVOKE {option}r0 FROM r1 {behaviour} -- 18"
    yield MEMBERS
