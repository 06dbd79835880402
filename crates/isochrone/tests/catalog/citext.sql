-- Comparisons of citext that name no operator. PostgreSQL's own dump of these does not keep their meaning.
CREATE EXTENSION citext;
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TABLE u (
    n int,
    c citext CHECK (c IS NOT DISTINCT FROM 'ANN' OR n > 1),
    e citext GENERATED ALWAYS AS (NULLIF(c, 'ann')) STORED,
    CHECK (CASE c WHEN 'ann' THEN true ELSE n > 1 END AND (c, n) >= ('ann', 1))
);
INSERT INTO u VALUES (1, 'Ann'), (2, 'bob'), (3, NULL);
CREATE TRIGGER g BEFORE UPDATE ON u FOR EACH ROW WHEN (old.c IS DISTINCT FROM new.c) EXECUTE FUNCTION keep();
CREATE FUNCTION differ(a citext, b citext) RETURNS bool RETURN a IS DISTINCT FROM b;
CREATE VIEW implied AS SELECT n, e, differ(c, 'ANN'),
    CASE c WHEN 'ANN' THEN 1 WHEN 'BOB'::text THEN 2 END AS mixed,
    CASE (c || '')::citext WHEN 'ANN' THEN 1 WHEN 'BOB' THEN 2 END AS computed,
    ARRAY[NULLIF(c, 'ANN'), NULLIF('BOB', c), NULLIF((c || '')::citext, 'BOB')] AS nulls,
    ARRAY[c IS DISTINCT FROM 'ANN', c IS NOT DISTINCT FROM NULL,
        (n, c) IS DISTINCT FROM (1, 'ANN')] AS differs,
    ARRAY[(c, n) = ('ANN', 1), (c, n) <> ('BOB', 2), (c, n) < ('BOB', 3), (n, c) >= (2, 'C')] AS pairs,
    ARRAY[(c, n) IN (('ANN', 1), ('BOB', 5)), (c, n) BETWEEN ('ANN', 1) AND ('BOB', 2)] AS more_pairs,
    ARRAY[(c, n) IN (SELECT 'ANN'::citext, 1), (c, n) <> ALL (SELECT 'BOB'::citext, 2),
        (n, c) = (SELECT 2, 'BOB'::citext)] AS queries,
    ARRAY[c IN ('ANN', n::text), c NOT IN ('ANN', 'BOB', n::text), c IN (e, 'ANN', 'x'::text),
        c BETWEEN 'B' AND 'c'::text, c NOT BETWEEN 'A'::text AND 'BOB'] AS mixed_lists
FROM u;
CREATE VIEW joined AS
SELECT *, (SELECT count(*) FROM u WHERE u.c = v.c) AS found
FROM u v JOIN (VALUES ('ANN'::citext, 1::bigint), ('BOB', 7)) w (c, n) USING (c, n)
    FULL JOIN (VALUES ('aNN'::citext), ('Eve')) x (c) USING (c) LEFT JOIN (SELECT 1 AS n, 2 AS m) y USING (n);

CREATE VIEW answers AS SELECT
    ARRAY(SELECT i FROM implied i ORDER BY n)::text AS implied,
    ARRAY(SELECT j FROM joined j ORDER BY c USING <)::text AS joined,
    (SELECT array_agg(v ORDER BY v USING >) FROM unnest('{a,B}'::citext[]) v) AS descending;
