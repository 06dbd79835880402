"""The new functions whose results depend on their arguments alone, and the built-in collations."""

import re
from collections.abc import Iterator
from random import Random

# A call has <kind> in the place of an argument.
ARGUMENTS = {
    "int": ["0", "1", "-1", "255", "-2147483648", "65536::bigint", "-9::bigint", "NULL::int"],
    "small": ["0", "1", "2", "3"],
    "float": ["0", "0.5", "1", "-1.5", "5", "30", "'NaN'", "'Infinity'"],
    "bool": ["true", "false"],
    "text": ["''", "'abc'", "'Straße'", "'ǅ é1 x'", "'ΑΣ b'", "'a-B c'", "NULL::text"],
    "bytes": ["''::bytea", "'\\x01'::bytea", "'\\xff00'::bytea", "'\\x0102030405'::bytea", "'abc'::bytea"],
    "array": ["ARRAY[3, 1, NULL, 2]", "'{}'::int[]", "ARRAY['b', 'a']", "'[2:4]={5,4,6}'::int[]"]
    + ["ARRAY[[2, 1], [1, 2]]", "NULL::int[]"],
    "stamp": [
        "timestamptz '2024-03-30 12:00Z'",
        "timestamptz '2024-10-27 00:30Z'",
        "timestamptz '2023-01-31Z'",
    ],
    "interval": [
        "interval '1 day'",
        "interval '1 month 2 hours'",
        "interval '-36 hours'",
        "interval '15 days'",
    ],
    "zone": ["'UTC'", "'Europe/Berlin'", "'America/New_York'"],
    "uuid": ["uuid '019535d9-3df7-79fb-b466-fa907fa17f9e'", "uuid 'c232ab00-9414-11ec-b3c8-9f6bdeced846'"]
    + ["uuid 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'", "uuid '00000000-0000-0000-0000-000000000000'"],
    "json": ["""'{"a": null, "b": [1, null, {"c": null}]}'""", "'[null]'", "'null'"],
    "item": ["""'"12"'""", "'1.5'", "'true'", """'"2024-02-29"'""", """'"2024-02-29 10:00:01.26"'"""],
    "method": ["bigint()", "boolean()", "date()", "decimal(3, 1)", "integer()", "number()", "string()"]
    + ["timestamp()", "timestamp(1)", "time()"],
    "collation": ["pg_c_utf8", "pg_unicode_fast", "ucs_basic"],
    "integer": ["smallint", "int", "bigint"],
}
CALLS = """to_bin(<int>), to_oct(<int>)
round(erf(<float>)::numeric, 10), round(erfc(<float>)::numeric, 10)
gamma(<float>)::float4, lgamma(<float>)::float4
crc32(<bytes>), crc32c(<bytes>), reverse(<bytes>)
(<int>)::bytea, <bytes>::<integer>
array_reverse(<array>)
array_sort(<array>), array_sort(<array>, <bool>), array_sort(<array>, <bool>, <bool>)
array_sort(array_shuffle(<array>)), cardinality(array_sample(ARRAY[1, 2, 3], <small>))
date_add(<stamp>, <interval>), date_add(<stamp>, <interval>, <zone>)
date_subtract(<stamp>, <interval>), date_subtract(<stamp>, <interval>, <zone>)
generate_series(<stamp>, timestamptz '2024-11-01Z', interval '100 days', <zone>)
<stamp> AT LOCAL, timezone(<stamp>)
extract(week FROM <interval>)
uuid_extract_version(<uuid>), uuid_extract_timestamp(<uuid>)
uuid_extract_version(uuidv7()), uuid_extract_version(uuidv4()), uuid_extract_version(uuidv7(<interval>))
random(<small>, 3) BETWEEN 0 AND 3, random(1.50, 1.50), random_normal(<small>, 0)
any_value(v), any_value(v) FILTER (WHERE false) FROM (VALUES (<text>), (NULL)) x (v)
min(v), max(v) FROM (VALUES (<bytes>), (<bytes>)) x (v)
min(ROW(a, b)), max(ROW(a, b)) FROM (VALUES (<small>, 'b'), (<small>, 'a')) x (a, b)
casefold(<text> COLLATE <collation>)
upper(<text> COLLATE <collation>), lower(<text> COLLATE <collation>), initcap(<text> COLLATE <collation>)
<text> < <text> COLLATE <collation>, <text> ILIKE '%É%' COLLATE <collation>
unicode_assigned(<text>)
jsonb_strip_nulls(<json>, <bool>), json_strip_nulls(<json>, <bool>)
jsonb_path_query(<item>, '$.<method>', '{}', true)
'null'::jsonb::<integer>
json_agg_strict(nullif(g, <small>)), jsonb_agg_strict(nullif(g, <small>)) FROM generate_series(1, 3) g
jsonb_object_agg_strict(g, nullif(g, <small>)), json_object_agg_unique(g, 1) FROM generate_series(1, 3) g
jsonb_object_agg_unique_strict(g % (<small> + 2), g) FROM generate_series(1, 3) g
to_number(to_char(1 + <small> * 997, 'RN'), 'RN')
to_timestamp('2024-01-01 10:00 +0<small>', 'YYYY-MM-DD HH24:MI OF')
regexp_replace(string => <text>, pattern => '[a-c]', replacement => '-', flags => 'g')
pg_basetype('information_schema.cardinal_number'), pg_basetype('<integer>')
to_regtypemod('varchar(1<small>)'), to_regtypemod('<integer>')""".splitlines()


def statements(rng: Random) -> Iterator[str]:
    yield f"SET timezone = {rng.choice(ARGUMENTS['zone'])}"
    for call in rng.choices(CALLS, k=200):
        yield "SELECT " + re.sub(r"<(\w+)>", lambda kind: rng.choice(ARGUMENTS[kind[1]]), call)
