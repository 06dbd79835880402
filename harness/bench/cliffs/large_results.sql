-- Statements that keep many rows for a while.
CREATE TABLE event (id int PRIMARY KEY, person int, kind int, at timestamptz, amount numeric, body text);
INSERT INTO event SELECT g, g * 7919::bigint % :n, g % 5, timestamptz '2026-01-01' + g * interval '1 min', g % 1000 / 10.0,
  md5(g::text) FROM generate_series(1, 5 * :n) g;
CREATE INDEX ON event (at) INCLUDE (amount);
CREATE UNIQUE INDEX ON event (body) INCLUDE (kind);

-- probe: row_number
SELECT max(n) FROM (SELECT row_number() OVER (ORDER BY body) n FROM event) e;
-- probe: row_number_with_limit
SELECT id, row_number() OVER (ORDER BY id) FROM event ORDER BY id LIMIT 10;
-- probe: page_with_total
SELECT id, count(*) OVER () FROM event ORDER BY body LIMIT 10;
-- probe: running_sum
SELECT max(s) FROM (SELECT sum(amount) OVER (PARTITION BY kind ORDER BY id) s FROM event) e;
-- probe: moving_average
SELECT round(max(s), 6) FROM (SELECT avg(amount) OVER (ORDER BY id ROWS 100 PRECEDING) s FROM event) e;
-- probe: range_frame
SELECT max(s) FROM (SELECT count(*) OVER (ORDER BY at RANGE '1 hour' PRECEDING) s FROM event) e;
-- probe: lag_and_lead
SELECT max(d) FROM (SELECT lead(at) OVER w - lag(at) OVER w d FROM event WINDOW w AS (PARTITION BY person ORDER BY id)) e;
-- probe: last_value
SELECT max(v) FROM (SELECT last_value(body) OVER (ORDER BY id ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING) v FROM event) e;
-- probe: with_read_twice
WITH e AS (SELECT * FROM event) SELECT (SELECT count(*) FROM e), max(body) FROM e;
-- probe: count_distinct
SELECT count(DISTINCT body), count(DISTINCT person) FROM event;
-- probe: count_distinct_in_groups
SELECT kind, count(DISTINCT person) FROM event GROUP BY kind;
-- probe: percentile
SELECT kind, percentile_disc(0.9) WITHIN GROUP (ORDER BY amount) FROM event GROUP BY kind;
-- probe: ordered_string_agg
SELECT md5(string_agg(body, ',' ORDER BY body)) FROM event;
-- probe: distinct_on
SELECT count(*) FROM (SELECT DISTINCT ON (person) * FROM event ORDER BY person, at DESC) e;
-- probe: except
SELECT count(*) FROM (SELECT id FROM event EXCEPT SELECT person FROM event) e;
-- probe: not_in
SELECT count(*) FROM event WHERE id NOT IN (SELECT person FROM event);
-- probe: not_in_pairs
SELECT count(*) FROM event WHERE (id, kind) NOT IN (SELECT person, kind FROM event);
-- probe: all_of_a_subquery
SELECT count(*) FROM event WHERE id <= 200 AND body <> ALL (SELECT body || 'x' FROM event);
-- probe: full_join
SELECT count(*) FROM event a FULL JOIN event b ON a.id = b.person;
-- probe: for_over_a_query
DO $$ DECLARE r record; BEGIN FOR r IN SELECT * FROM event LOOP NULL; END LOOP; END $$;
-- probe: for_that_exits
DO $$ DECLARE r record; BEGIN FOR r IN SELECT * FROM event LOOP EXIT; END LOOP; END $$;
-- probe: scroll_cursor
DECLARE c SCROLL CURSOR FOR SELECT id FROM event ORDER BY id; MOVE LAST IN c; FETCH ABSOLUTE 5 FROM c;
-- probe: returning
WITH u AS (UPDATE event SET person = 0 WHERE kind = 0 RETURNING *) SELECT count(*) FROM u;
-- probe: deep_page
SELECT * FROM event ORDER BY at DESC LIMIT 10 OFFSET :n;
-- probe: covering_index
SELECT sum(amount) FROM event WHERE at < timestamptz '2026-01-01' + :n * interval '1 min';
-- probe: covering_unique_index
SELECT sum(kind) FROM event WHERE body < '2';
-- probe: rows_behind_an_index
SELECT max(body) FROM event WHERE at < timestamptz '2026-01-01' + :n / 5 * interval '1 min';
-- probe: size_of_a_table
SELECT pg_total_relation_size('event') > 0;
