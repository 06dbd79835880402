-- Definitions with IN lists of mixed types, which this release compared in one type and later ones do not.
CREATE FUNCTION quoted(n numeric, r real) RETURNS boolean IMMUTABLE LANGUAGE sql AS $$SELECT n IN (r, 7)$$;
CREATE FUNCTION procedural(n numeric, r real) RETURNS boolean IMMUTABLE LANGUAGE plpgsql
    AS $$BEGIN RETURN n IN (r, 7); END$$;
CREATE FUNCTION standard(n numeric, r real) RETURNS boolean RETURN n IN (r, 7);
CREATE TABLE t (
    a int, b int, c int, d int,
    n numeric DEFAULT 0.1,
    r real DEFAULT 0.1,
    padded char(4) DEFAULT 'ab',
    word text DEFAULT 'ab ',
    short varchar(4) DEFAULT 'ab ',
    day date DEFAULT '2020-01-01',
    moment timestamp DEFAULT '2020-01-02',
    stored boolean GENERATED ALWAYS AS (n IN (r, 7)) STORED,
    CHECK (r IN (n, '7', NULL) IS TRUE)
);
CREATE UNIQUE INDEX ON t (a) WHERE n IN (r, 7);
CREATE UNIQUE INDEX ON t (b, (padded IN (word, 'x')));
CREATE UNIQUE INDEX ON t (c, quoted(n, r));
CREATE UNIQUE INDEX ON t (d, procedural(n, r));
CREATE VIEW v AS
SELECT n IN (0.1::real, 7) AS constants, (n + 0) NOT IN ((r), -7) AS negated, word IN (padded, 'x') AS word,
    short IN (padded, 'x') AS short, 'ab  ' IN (word, padded) AS literal,
    '2020-01-01 10:00' IN (day, moment) AS day, '0.1' IN (n, a) AS fraction,
    (SELECT t.n IN (t.r, u.a) FROM t u WHERE u.a = 1) AS nested, standard(n, r)
FROM t;
INSERT INTO t VALUES (1, 1, 1, 1);

CREATE EXTENSION citext;
CREATE SCHEMA other;
CREATE TYPE other."Mood" AS ENUM ('sad', 'glad');
CREATE TABLE literals (
    a int, big bigint, n numeric, r real, d float8, loose citext, mood other."Mood", numbers int[], net cidr,
    host inet, bits bit(2),
    CHECK (a IN (n, '5.0') AND 'A' IN (loose, 'a') AND 'sad' IN (mood, 'sad'))
);
CREATE VIEW w AS
SELECT '01' IN (a, '1') AS a, '3000000000' IN (n, big, a) AS big, r IN (d, '0.1') AS r,
    'A' IN (loose, 'a') AS loose, 'sad' IN (mood, 'sad') AS mood, '{1}' IN (numbers, '{01}') AS numbers,
    net IN (host, '10.0.0.1/8') AS net, '10' IN (bits, '11') AS bits
FROM literals;
INSERT INTO literals VALUES (5, 6, 7, 0.1, 8, 'b', 'glad', '{}', '10.0.0.0/8', '10.0.0.2', '00');
