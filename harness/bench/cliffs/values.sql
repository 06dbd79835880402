-- Long arrays, strings and documents.
CREATE TABLE document (id int PRIMARY KEY, body jsonb);
INSERT INTO document SELECT g, (SELECT jsonb_object_agg('key' || k, jsonb_build_object('n', k + g, 'text', md5(k::text)))
  FROM generate_series(1, 20) k) FROM generate_series(1, :n) g;
CREATE TABLE long AS SELECT array_agg(g) numbers, array_agg(md5(g::text)) words, jsonb_agg(jsonb_build_object('id', g)) list,
  jsonb_object_agg('key' || g, g) map, string_agg(md5(g::text), ',') csv FROM generate_series(1, :n) g;
CREATE TABLE post AS SELECT g id, md5(g::text) author FROM generate_series(1, 5000) g;
CREATE FUNCTION others(int[]) RETURNS bigint LANGUAGE plpgsql AS $$
  BEGIN RETURN (SELECT count(*) FROM post WHERE id <> ALL ($1)); END $$;
CREATE TYPE pair AS (id int, name text);

-- probe: array_append
DO $$ DECLARE a int[] := '{}'; BEGIN FOR i IN 1..:n LOOP a := array_append(a, i); END LOOP; END $$;
-- probe: array_concatenation
DO $$ DECLARE a text[]; BEGIN FOR i IN 1..:n LOOP a := a || i::text; END LOOP; END $$;
-- probe: array_assignment
DO $$ DECLARE a int[]; BEGIN FOR i IN 1..:n LOOP a[i] := i; END LOOP; END $$;
-- probe: array_update_in_place
DO $$ DECLARE a int[] := (SELECT numbers FROM long); BEGIN FOR i IN 2..:n LOOP a[i] := a[i] + a[i - 1] % 7; END LOOP; END $$;
-- probe: array_of_rows
DO $$ DECLARE a pair[]; BEGIN FOR i IN 1..:n LOOP a[cardinality(coalesce(a, '{}')) + 1] := (i, 'x')::pair; END LOOP; END $$;
-- probe: statement_for_each_element
DO $$ DECLARE a text[] := (SELECT words FROM long); n bigint; BEGIN
  FOR i IN 1..cardinality(a) LOOP SELECT count(*) INTO n FROM generate_series(1, length(a[i])); END LOOP; END $$;
-- probe: array_reads
DO $$ DECLARE a int[] := (SELECT numbers FROM long); s bigint := 0; BEGIN
  FOR i IN 1..array_length(a, 1) LOOP s := s + a[i]; END LOOP; END $$;
-- probe: foreach
DO $$ DECLARE w text; s int := 0; BEGIN FOREACH w IN ARRAY (SELECT words FROM long) LOOP s := s + length(w); END LOOP; END $$;
-- probe: subscripts_in_a_query
SELECT sum(numbers[i]) FROM (SELECT numbers || 0 numbers FROM long OFFSET 0) l, generate_subscripts(numbers, 1) i;
-- probe: unnest_with_ordinality
SELECT sum(n + length(w) + i) FROM long, unnest(numbers, words) WITH ORDINALITY u (n, w, i);
-- probe: any_of_a_parameter
DO $$ DECLARE a text[] := (SELECT words FROM long); BEGIN PERFORM count(*) FROM post WHERE author || 'x' = ANY (a); END $$;
-- probe: all_of_a_parameter
SELECT others(array(SELECT -g FROM generate_series(1, :n) g));
-- probe: any_of_a_subquery_array
SELECT count(*) FROM post WHERE -id = ANY (array(SELECT generate_series(1, :n)));
-- probe: any_in_a_select_list
SELECT count(*) FILTER (WHERE -id = ANY ((SELECT numbers FROM long)::int[])) FROM post;
-- probe: array_containment
SELECT numbers @> numbers[1:200], words && '{x,y,z}' FROM long;
-- probe: string_concatenation
DO $$ DECLARE s text := ''; BEGIN FOR i IN 1..:n LOOP s := s || i || ','; END LOOP; END $$;
-- probe: string_to_array
SELECT count(*) FROM long, unnest(string_to_array(csv, ','));
-- probe: regexp_split
SELECT count(*) FROM long, regexp_split_to_table(csv, ',');
-- probe: jsonb_index_in_a_loop
DO $$ DECLARE j jsonb := (SELECT list || '[]' FROM long); s bigint := 0; BEGIN
  FOR i IN 0..jsonb_array_length(j) - 1 LOOP s := s + (j -> i ->> 'id')::int; END LOOP; END $$;
-- probe: jsonb_key_in_a_loop
DO $$ DECLARE j jsonb := (SELECT map || '{}' FROM long); s bigint := 0; BEGIN
  FOR i IN 1..:n LOOP s := s + (j ->> ('key' || i))::int; END LOOP; END $$;
-- probe: jsonb_keys_and_values
SELECT sum((map ->> k)::int) FROM (SELECT map || '{}' map FROM long OFFSET 0) l, jsonb_object_keys(map) k;
-- probe: jsonb_append_in_a_loop
DO $$ DECLARE j jsonb := '[]'; BEGIN FOR i IN 1..:n / 10 LOOP j := j || jsonb_build_object('id', i); END LOOP; END $$;
-- probe: jsonb_set_in_a_loop
DO $$ DECLARE j jsonb := '{}'; BEGIN FOR i IN 1..:n / 10 LOOP j := jsonb_set(j, ARRAY['k' || i], '1'); END LOOP; END $$;
-- probe: jsonb_last_key
SELECT sum((body -> 'key20' ->> 'n')::int) FROM document;
-- probe: jsonb_many_keys
SELECT max(body #>> '{key3,text}'), max(body #>> '{key9,text}'), max(body #>> '{key15,n}'), max(body['key19']['n']::int) FROM document;
-- probe: jsonb_has_key
SELECT count(*) FROM document WHERE body ? 'key20' AND body ?| '{a,b,key19}';
-- probe: jsonb_containment
SELECT count(*) FROM document WHERE body @> '{"key20": {"n": 77}}';
-- probe: jsonb_path
SELECT count(*) FROM document WHERE body @? '$.key20 ? (@.n > 77)';
-- probe: jsonb_update
UPDATE document SET body = jsonb_set(body, '{key7,n}', '0') WHERE id % 5 = 0;
-- probe: jsonb_sort_and_group
SELECT count(*) FROM (SELECT DISTINCT body -> 'key1' FROM document ORDER BY 1) d;
-- probe: jsonb_to_text
SELECT sum(length(body::text)) FROM document;
-- probe: jsonb_elements
SELECT sum((e ->> 'id')::int) FROM long, jsonb_array_elements(list) e;
-- probe: jsonb_to_recordset
SELECT sum(id) FROM long, jsonb_to_recordset(list) r (id int);
-- probe: jsonb_of_rows
SELECT length(jsonb_agg(to_jsonb(p))::text) FROM post p WHERE id <= :n / 2;
