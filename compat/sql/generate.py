"""Random schemas and statements whose answers SQL determines.

So: expressions over rows cannot fail (the order of evaluation is free), equal values look the same (a group may show any
of them), sums of floats are exact, and LIMIT and window frames follow a total order.
"""
import random, re

# Type: the forms of its columns, and its values.
TYPES = {name: (columns.split(";"), values.split(";")) for name, columns, values in [
    ("int", "int;int;int2;int8;small", "0;1;1;2;2;3;4;5;7;-1;-3;10;50"),
    ("numeric", "numeric(30,2)", "0.00;1.00;2.00;2.50;-0.01;-7.25;99.99"),
    ("float8", "float8;float4", "0;1;2;0.5;-2.25;64;NaN;Infinity;-Infinity"),
    ("bool", "bool", "t;f"),
    ("text", "text;varchar", ";a;a ;ab;abc;A;b;b%;é;x_y;10;日本"),
    ("bpchar", "char(3)", "   ;a  ;ab ;abc;b  "),
    ("bytea", "bytea", r"\x;\x00;\x0000;\x61;\xff;\xff00"),
    ("date", "date", "2024-02-29;2024-03-10;2024-11-03;1999-12-31;2000-01-01;1969-07-20"),
    ("time", "time;time(0)", "00:00;02:30;12:00:00.5;23:59:59;24:00"),
    ("timetz", "timetz", "00:00+00;01:00+01;12:00-08;23:00+05:30"),
    ("timestamp", "timestamp;timestamp(0)", "2024-02-29;2024-03-10 12:30;2000-01-01;1999-12-31 23:59:59.75"),
    ("timestamptz", "timestamptz", "2024-02-29;2024-03-10 07:00Z;2024-11-03 05:30Z;2024-11-03 06:30Z;2000-01-01"),
    ("interval", "interval", "0;1 day;-3 days;1 mon;1 year 2 mons;02:30;0.5 s"),
    ("uuid", "uuid", ";".join(c * 32 for c in "07af")),
    ("inet", "inet", "10.0.0.0/8;10.0.0.1;10.0.0.1/8;192.168.1.5/24;::1"),
    ("jsonb", "jsonb", 'null;1;"a";true;[];[1,2];{};{"a":1};{"a":{"b":[1]},"b":null}'),
    ("mood", "mood", "sad;ok;glad"),
    ("pair", "pair", "(1,a);(1,);(,);(2,b)"),
    ("citext", "citext", ";a;ab;é"),
    ("varbit", "varbit", ";0;1;10;100000001"),
    ("macaddr", "macaddr", "00:00:00:00:00:01;08:00:2b:01:02:03"),
    ("money", "money", "0;1.50;-20"),
    ("int4range", "int4range", "empty;[1,3);[2,9);[3,);(,)"),
    ("int4multirange", "int4multirange", "{};{[1,3)};{[1,2),[5,)}"),
    ("int8[]", "int8[]", "{};{1};{1,2};{2,1,2};{NULL};{3,NULL}"),
    ("text[]", "text[]", '{};{a};{a,b};{"",NULL}'),
]}
COMMON = ["int"] * 14 + ["text"] * 4 + ["bool", "numeric"] + list(TYPES)


def forms(text):
    return [re.split(r"<([\w\[\]]+)>", form.strip()) for form in re.split(r";|\n", text) if form.strip()]


# <type> is an expression of that type; <T> of one type throughout; <L> a literal of it; <op> a comparison.
ANY = forms("coalesce(<T>, <T>); nullif(<T>, <T>); greatest(<T>, <T>); least(<T>, <T>); CASE WHEN <bool> THEN <T> END;"
            "CASE <int> WHEN <int> THEN <T> WHEN 1 THEN <T> ELSE <T> END; CASE WHEN <bool> THEN <T> ELSE <T> END")
COMPARISONS = forms("""<T> <op> <T>; <T> = <T>; <T> <op> <L>; <T> <op> <L>; <T> = <L>; <L> <op> <T>; <T> IS NULL; <T> IS NOT NULL
    <T> BETWEEN <L> AND <L>; <T> NOT BETWEEN <T> AND <L>; <T> IN (<L>, <L>, <L>); <T> NOT IN (<L>, <T>)
    <T> IS DISTINCT FROM <T>; <T> IS NOT DISTINCT FROM <L>; (<T>, <int>) <op> (<L>, <int>); (<int>, <T>) IN ((1, <L>), (2, <L>))
    <int> <op> <numeric>; <int> <op> <float8>; <date> <op> <timestamp>; <timestamptz> <op> <date>; <bpchar> <op> <text>::text
    <int> = ANY (<int8[]>); <int> <op> ALL (<int8[]>); <int> <op> 5000000000; <text> LIKE 'a%'; <bpchar> LIKE 'a %'""")
LOGIC = forms("<bool> AND <bool>; <bool> OR <bool>; <bool> OR <bool>; NOT <bool>; <bool> IS NOT TRUE; <bool> IS FALSE")
FORMS = {name: forms(text) for name, text in {
    "int": """<int> + <int>; <int> - 1; <int>::int8 * <int> % 9; <int> / 2; <int> % 3; - <int>; abs(<int>); <int> & <int>; <bool>::int
        length(<text>) % 99; strpos(<text>, <text>); cardinality(<int8[]>); (<int8[]>)[<int>]; extract(dow FROM <date>)::int""",
    "numeric": "<numeric> + <numeric>; <numeric> - <int>; round(<numeric> / 3, 2); <int>::numeric(30,2); <numeric> % 2",
    "float8": "<float8> + <float8>; <float8> * 2; abs(<float8>); <int>::float8",
    "bool": """<text> LIKE <text>; <text> NOT ILIKE '%B%'; <text> ~ '^a.?$'; <jsonb> @> <jsonb>; <jsonb> ? <text>; <inet> <<= <inet>
        <int8[]> && <int8[]>; <text[]> <@ <text[]>; (<int>, <text>) IS NULL; starts_with(<text>, <text>)
        <int4range> @> <int>::int; <int4range> && <int4multirange>; <citext> = 'AB'; (<pair>).n = <int>""",
    "text": """left(<text> || <text>, 20); upper(<text>); substr(<text>, <int>::int, 2); trim(<text>); <int>::text; <date>::text
        concat(<int>, <bool>); replace(<text>, 'a', 'b'); <jsonb> ->> 'a'; jsonb_typeof(<jsonb>); <mood>::text; <bpchar>::text
        to_char(<timestamptz>, 'IW HH24'); array_to_string(<text[]>, ','); encode(<bytea>, 'hex'); host(<inet>)""",
    "bpchar": "<text>::char(3)",
    "pair": "ROW(<int>, <text>)::pair",
    "int4range": "<int4range> * <int4range>; range_merge(<int4multirange>)",
    "int4multirange": "<int4multirange> - <int4multirange>; <int4multirange> + multirange(<int4range>)",
    "bytea": "substr(<bytea> || <bytea>, 1, 4)",
    "date": "<date> + <int>::int; <timestamptz>::date",
    "time": "<time> + <interval>; <timestamp>::time",
    "timestamp": "<date> + <time>; <timestamp> - <interval>; <timestamptz> AT TIME ZONE 'Asia/Kolkata'",
    "timestamptz": "<timestamptz> + <interval>; date_trunc('week', <timestamptz>); <timestamp>::timestamptz",
    "interval": "justify_interval(<interval> + <interval>); justify_interval(<timestamp> - <timestamp>)",
    "jsonb": "<jsonb> -> 'a'; to_jsonb(<int>); to_jsonb(<text[]>); jsonb_build_object('a', <text>); <jsonb> #> '{a,b}'",
    "int8[]": "ARRAY[<int>::int8, <int>]; (<int8[]> || <int8[]>)[1:3]; array_remove(<int8[]>, <int>::int8)",
    "text[]": "ARRAY[<text>::text]; string_to_array(<text>, 'b')",
}.items()}
OPERATORS = ["=", "<>", "<", "<=", ">", ">="]
DIRECTIONS = ["", "", " DESC", " NULLS FIRST", " DESC NULLS LAST"]
BOUNDS = ["UNBOUNDED PRECEDING", "2 PRECEDING", "1 PRECEDING", "CURRENT ROW", "1 FOLLOWING", "3 FOLLOWING", "UNBOUNDED FOLLOWING"]
IDS = 14
# Types that mix, with values at their edges.
FAMILIES = [(types.split(), values.split(";")) for types, values in [
    ("int2 int4 int8 numeric numeric(4,1) numeric(3,-1) float4 float8", "0;1;-1;2;7;32767;2147483647;0.5;-2.55;1e10;NaN"),
    ("text varchar varchar(2) char(1) char(4) bpchar", ";a;a  ;abc;é ;%;12"),
    ("date timestamp timestamp(0) timestamptz timestamptz(1)", "2024-03-10 02:30;2024-11-03 01:30;1999-12-31 23:59:59.96;infinity"),
    ("time time(0) interval interval(1)", "00:00;01:02:03.55;23:59:59.9;24:00"),
    ("int2[] int8[] numeric(2,1)[] float8[]", "{};{1};{2,NULL};{{1},{2}};[0:1]={1,2}"),
]]
MIXES = [f"a {op} b" for op in "+ - * / % || = < >= LIKE".split()] + """coalesce(a, b); greatest(a, b); nullif(a, b); ARRAY[a, b]
    CASE WHEN a IS NULL THEN b ELSE a END; a IN (b, b); a IN (SELECT b); a IS DISTINCT FROM b; a UNION ALL SELECT b; concat(a, b)
    ROW(a, b); to_jsonb(a); (a, 1) < (b, 2); CASE a WHEN b THEN 1 END""".replace("\n", ";").split(";")


class Generator:
    """One schema and its statements. A scope is a list of (expression, type)."""

    def __init__(self, seed):
        self.random = random.Random(seed).random
        self.tables, self.relations, self.names = {}, {}, 0

    def pick(self, items):
        return items[int(self.random() * len(items))]

    def chance(self, p):
        return self.random() < p

    def some(self, items, most):
        return list(dict.fromkeys(self.pick(items) for _ in range(1 + self.pick(range(most)))))

    def name(self, prefix):
        self.names += 1
        return f"{prefix}{self.names}"

    def literal(self, ty):
        return f"NULL::{ty}" if self.chance(0.1) else f"'{self.pick(TYPES[ty][1])}'::{ty}"

    def type_in(self, scope):
        return self.pick(scope)[1] if scope and self.chance(0.85) else self.pick(COMMON)

    def fill(self, form, ty, scope, depth, nest):
        parts = form[:]
        for i in range(1, len(parts), 2):
            hole = parts[i]
            parts[i] = (self.pick(OPERATORS) if hole == "op" else self.literal(ty) if hole == "L"
                        else self.expr(ty if hole == "T" else hole, scope, depth - 1, nest))
        return f"({''.join(parts)})"

    def expr(self, ty, scope, depth=1, nest=0):
        """`depth` bounds operators inside each other, `nest` subqueries."""
        if nest > 0 and self.chance(0.25 if ty == "bool" else 0.05):
            return self.subquery(ty, scope, nest - 1)
        if ty == "bool" and depth >= 0 and self.chance(0.85):
            return self.fill(self.pick(LOGIC if depth and self.chance(0.4) else COMPARISONS), self.type_in(scope), scope, depth, nest)
        if depth > 0 and self.chance(0.5):
            return self.fill(self.pick(FORMS.get(ty, ANY) if self.chance(0.6) else ANY), ty, scope, depth, nest)
        columns = [c for c, t in scope if t == ty]
        return self.pick(columns) if columns and self.chance(0.9) else self.literal(ty)

    def subquery(self, ty, scope, nest):
        if ty != "bool":
            return f"(SELECT * FROM ({self.query([ty], scope, nest)}) s ORDER BY 1 LIMIT 1)"
        test = self.pick(["EXISTS", "NOT EXISTS", "IN", "NOT IN", self.pick(OPERATORS) + self.pick([" ANY", " ALL"])])
        types = [self.type_in(scope) for _ in range(self.pick([1, 1, 1, 2]))]
        left = "" if "EXISTS" in test else f"({', '.join(self.expr(t, scope, 0) for t in types)}) "
        return f"({left}{test} ({self.query(types, scope, nest)}))"

    def item(self, outer, left, nest):
        alias = self.name("r")
        if nest > 0 and self.chance(0.25):
            types, lateral = ["int", self.pick(COMMON)], left and self.chance(0.4)
            sql = f"{'LATERAL ' if lateral else ''}({self.query(types, outer + left if lateral else outer, nest - 1)})"
            return f"{sql} {alias}(id, v)", [(f"{alias}.id", "int"), (f"{alias}.v", types[1])]
        if self.chance(0.06):
            call = self.pick([f"unnest({self.expr('int8[]', outer + left)})", f"generate_series(0, {self.expr('int', outer + left)} % 4)"])
            return f"{call} WITH ORDINALITY {alias}(id, v)", [(f"{alias}.id", "int"), (f"{alias}.v", "int")]
        name = self.pick(list(self.relations))
        return f"{name} {alias}", [(f"{alias}.{c}", t) for c, t in self.relations[name]]

    def equality(self, left, right):
        column, ty = self.pick([c for c in right if any(t == c[1] for _, t in left)])
        return f"{self.pick([c for c, t in left if t == ty])} = {column}"

    def source(self, outer, nest, joins):
        sql, scope = self.item(outer, [], nest)
        for _ in range(joins):
            kind = self.pick(["INNER", "INNER", "LEFT", "LEFT", "RIGHT", "FULL"])
            right, more = (self.source(outer, 0, 1) if self.chance(0.1)
                           else self.item(outer, scope if kind in ("INNER", "LEFT") else [], nest))
            on = [self.equality(scope, more)] if kind == "FULL" or self.chance(0.85) else []
            scope = scope + more
            if not on or self.chance(0.3):
                on.append(self.expr("bool", scope + outer, 1, nest))
            sql = f"({sql} {kind} JOIN {right} ON {' AND '.join(on)})"
        return sql, scope

    def aggregate(self, scope, over=""):
        (c, ty), distinct = self.pick(scope), "" if over else self.pick(["", "", "DISTINCT "])
        calls = [("count(*)@ % 99", "int"), (f"count({distinct}{c})@ % 99", "int")]
        if ty not in ("bool", "uuid", "bytea", "jsonb", "pair", "varbit", "macaddr", "int4range", "int4multirange"):
            calls += [(f"min({c})@", ty), (f"max({c})@", ty)]
        if ty in ("int", "numeric"):
            calls += [(f"round({f}({distinct}{c})@, 2)", "numeric") for f in ("sum", "avg", "var_pop")]
        if ty == "bool":
            calls += [(f"bool_and({c})@", ty), (f"bool_or({c})@", ty)]
        if not over:
            calls.append((f"md5(jsonb_agg({distinct}{c} ORDER BY {c}{self.pick(DIRECTIONS)})@::text)", "text"))
        call, ty = self.pick(calls)
        only = f" FILTER (WHERE {self.expr('bool', scope, 0)})" if self.chance(0.2) else ""
        return f"({call.replace('@', only + over)})", ty

    def window(self, scope):
        partition = f"PARTITION BY {self.pick(scope)[0]} " if self.chance(0.5) else ""
        start, end = sorted([self.pick(range(6)), self.pick(range(1, 7))])
        frame = f"BETWEEN {BOUNDS[start]} AND {BOUNDS[end]}" + self.pick(["", "", " EXCLUDE CURRENT ROW", " EXCLUDE GROUP", " EXCLUDE TIES"])
        (c, ty), direction = self.pick(scope), self.pick(DIRECTIONS)
        if self.chance(0.5):
            mode = "RANGE" if ty in ("int", "numeric", "float8") and self.chance(0.6) else "GROUPS"
            return self.aggregate(scope, f" OVER ({partition}ORDER BY {c}{direction} {mode} {frame})")
        if self.chance(0.3):
            return f"({self.pick(['rank', 'dense_rank'])}() OVER ({partition}ORDER BY {c}{direction}) % 99)", "int"
        call = self.pick(["lag(@)", "lead(@, 2)", "first_value(@)", "last_value(@)", "nth_value(@, 2)"]).replace("@", c)
        return f"({call} OVER ({partition}ORDER BY {', '.join(c + direction for c, _ in scope)} ROWS {frame}))", ty

    def select(self, types, outer, nest):
        """Chooses those of `types` that are None."""
        sql, scope = self.source(outer, nest, self.pick([0, 0, 0, 0, 1] if outer else [0, 0, 0, 1, 1, 2]))
        where = [self.expr("bool", scope + outer, self.pick([0, 1, 2]), nest) for _ in range(self.pick([0, 0, 1, 1, 1, 2]))]
        if any(t == "int" for _, t in outer) and self.chance(0.5):
            where.append(self.equality(outer, scope))
        if where:
            sql += " WHERE " + " AND ".join(where)
        if self.chance(0.25):
            keys = self.some(scope, 2) if self.chance(0.7) else []
            if keys:
                sql += " GROUP BY " + self.pick(["@", "@", "@", "ROLLUP (@)", "CUBE (@)"]).replace("@", ", ".join(c for c, _ in keys))
            scope, nest = keys + [self.aggregate(scope), self.aggregate(scope)], 0
            if self.chance(0.3):
                sql += " HAVING " + self.expr("bool", scope)
        elif self.chance(0.15):
            scope, nest = self.some(scope, 2) + [self.window(scope)] * 2, 0
        types[:] = [t or self.type_in(scope) for t in types]
        items = [f"{self.expr(t, scope + outer[:1], self.pick([-1, 1, 2]), nest)} AS o{i}" for i, t in enumerate(types)]
        return f"SELECT {'DISTINCT ' if self.chance(0.1) else ''}{', '.join(items)} FROM {sql}"

    def query(self, types, outer, nest, ordered=False):
        if nest > 0 and self.chance(0.08):
            name, columns = self.name("w"), ["int", None]
            body = self.query(columns, outer, nest - 1)
            if self.chance(0.3):
                body = f"SELECT o0::int8, o1 FROM ({body}) s UNION SELECT (id + 1) % 3, v FROM {name}"
            self.relations[name] = list(zip(["id", "v"], columns))
            sql = f"WITH RECURSIVE {name}(id, v) AS ({body}) {self.select(types, outer, nest - 1)}"
            del self.relations[name]
        else:
            sql = self.select(types, outer, nest)
        if self.chance(0.1):
            sql += f" {self.pick(['UNION', 'INTERSECT', 'EXCEPT'])}{self.pick(['', ' ALL'])} {self.select(types, outer, 0)}"
        if ordered or self.chance(0.1):
            sql += " ORDER BY " + ", ".join(f"{i + 1}{self.pick(DIRECTIONS)}" for i in range(len(types)))
            ties = "" if "(min(" in sql or "(max(" in sql else " FETCH FIRST 2 ROWS WITH TIES"  # PostgreSQL 15 may fail with 21000.
            sql += self.pick(["", " LIMIT 1", " LIMIT 4", " LIMIT 3 OFFSET 2", ties])
        return sql

    def mixed(self):
        """One operation on two values of related types, after casts. It may fail."""
        types, values = self.pick(FAMILIES)
        a, b = (f"{column}::{self.pick(types)}::{self.pick(types)}" for column in "xy")
        # Isochrone also compares arrays of different types, which PostgreSQL refuses.
        form = self.pick(["a || b", "coalesce(a, b)", "a UNION ALL SELECT b"] if "[]" in a else MIXES).strip()
        form = re.sub(r"\b[ab]\b", lambda m: a if m[0] == "a" else b, form)
        row = ", ".join(f"'{self.pick(values)}'::{self.pick([t for t in types if '(' not in t])}" for _ in "xy")
        return f"SELECT s.* FROM (VALUES ({row})) v(x, y), LATERAL (SELECT {form}) s(o)"

    def value(self, column, ty, scope):
        if column in ("id", "u", "p"):
            return str(self.pick(range(IDS))) if column == "id" or self.chance(0.7) else "NULL::int"
        return (self.expr(ty, scope, 1, 1) if scope else self.literal(ty)) + " % 99" * (ty in ("int", "numeric"))

    def insert(self, table, most):
        ids = self.some(range(IDS), most)
        rows = (", ".join([str(i)] + ["DEFAULT" if self.chance(0.1) else self.value(*c, []) for c in self.tables[table][1:]]) for i in ids)
        return f"INSERT INTO {table} AS t VALUES ({'), ('.join(rows)})"

    def change(self, table):
        columns = self.tables[table]
        scope = [("t." + c, t) for c, t in columns]
        where = self.expr("bool", scope, 1, 1)

        def assign(alias=None, of=columns[2:]):
            seen = scope + [(f"{alias}.{c}", t) for c, t in columns if alias]
            return "SET " + ", ".join(f"{c} = {self.value(c, t, seen)}" for c, t in self.some(of, 2))

        if self.chance(0.08):
            return (f"MERGE INTO {table} t USING {table} s ON t.id = (s.id + 1) % {IDS} WHEN MATCHED AND {where} THEN UPDATE {assign('s')} "
                    f"WHEN NOT MATCHED THEN INSERT (id) VALUES ((s.id + 1) % {IDS})")
        return self.pick([
            lambda: self.insert(table, 1),
            lambda: self.insert(table, 4) + " ON CONFLICT DO NOTHING",
            lambda: self.insert(table, 2) + f" ON CONFLICT (id) DO UPDATE {assign('excluded')} WHERE {where}",
            lambda: f"UPDATE {table} t {assign()} WHERE {where} AND id % 2 = {self.pick('01')}",
            lambda: f"UPDATE {table} t {assign('s')} FROM {table} s WHERE s.id = t.u AND {where}",
            lambda: f"UPDATE {table} t {assign(of=columns)} WHERE id = {self.pick(range(IDS))}",
            lambda: f"DELETE FROM {table} t WHERE {where} AND id % 3 = {self.pick('012')}",
        ])() + " RETURNING t.*"

    def index(self, table):
        keys = [c + self.pick(DIRECTIONS) for c, _ in self.some(self.tables[table] + [("(id % 3)", "int")], 3)]
        where = self.pick(["", "", "", " WHERE u IS NOT NULL", " WHERE id > 2"])
        return f"CREATE INDEX {table}_{self.pick('abcd')} ON {table} ({', '.join(keys)}){where}"

    def schema(self):
        yield "CREATE TYPE mood AS ENUM ('sad', 'ok', 'glad')"
        yield "CREATE TYPE pair AS (n int, s text)"
        yield "CREATE DOMAIN small AS int CHECK (VALUE < 99)"
        actions = ["CASCADE", "CASCADE", "SET NULL", "SET DEFAULT", "RESTRICT", "NO ACTION"]
        for table in "t0", "t1", "t2":
            columns = [(f"c{i}", self.pick(COMMON[10:])) for i in range(self.pick([2, 4, 6]))]
            key = self.pick(["PRIMARY KEY", "PRIMARY KEY", "NOT NULL UNIQUE"])
            parts = [f"id int {key}", "u int" + self.pick(["", " UNIQUE", " CHECK (u <> id)"]), "p int"]
            if self.tables and self.chance(0.7):
                parts[2] += f" REFERENCES {self.pick(list(self.tables))} (id) ON DELETE {self.pick(actions)} ON UPDATE {self.pick(actions)}"
                parts[2] += self.pick(["", "", " DEFERRABLE INITIALLY DEFERRED"])
            for c, ty in columns:
                default = f" DEFAULT '{self.pick(TYPES[ty][1])}'"
                parts.append(f"{c} {self.pick(TYPES[ty][0])}" + self.pick(["", "", "", default, default + " NOT NULL"]))
            self.tables[table] = [("id", "int"), ("u", "int"), ("p", "int")] + columns
            self.relations[table] = self.tables[table] + [("g", "int")]
            yield f"CREATE TABLE {table} ({', '.join(parts)}, g int GENERATED ALWAYS AS (u % 4) STORED)"
            if key == "PRIMARY KEY" and self.chance(0.4):
                yield f"ALTER TABLE {table} SPLIT AT VALUES (3), (8)"
            yield from (self.index(table) for _ in range(self.pick([0, 2, 5])))
            yield from (self.insert(table, 1) for _ in range(20))
        types = ["int", None, None]
        yield f"CREATE VIEW v (id, a, b) AS {self.select(types, [], 0)} ORDER BY 1, 2, 3 LIMIT {IDS}"
        self.relations["v"] = list(zip(["id", "a", "b"], types))

    def statements(self):
        """Yields each statement, and whether the order of its rows is determined."""
        yield from ((sql, False) for sql in self.schema())
        while True:
            table, self.names = self.pick(list(self.tables)), 0
            if self.chance(0.003):
                yield self.pick([self.index(table), f"DROP INDEX {table}_{self.pick('abcd')}"]), False
            elif self.chance(0.01):
                block = ["BEGIN", self.change(table), "SAVEPOINT s", self.change(self.pick(list(self.tables))),
                         self.pick(["ROLLBACK TO s", "RELEASE s"]), self.query([None, None], [], 0), self.pick(["COMMIT", "ROLLBACK"])]
                yield from ((sql, False) for sql in block + [f"TABLE {t}" for t in self.tables])
            elif self.chance(0.1):
                yield self.mixed(), False
            elif self.chance(0.15):
                yield self.change(table), False
            else:
                ordered = self.chance(0.3)
                yield self.query([None] * self.pick([1, 2, 3]), [], self.pick([0, 0, 1, 1, 2]), ordered), ordered
