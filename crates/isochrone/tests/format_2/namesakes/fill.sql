-- Types and functions of a user, whose names later releases have built in.
CREATE DOMAIN vector AS int[];
CREATE DOMAIN ltree AS text;
CREATE DOMAIN tsvector AS text;
CREATE FUNCTION soundex(text) RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT 'own ' || $1$$;
CREATE FUNCTION unaccent(text) RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT upper($1)$$;
CREATE FUNCTION dmetaphone(text) RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT reverse($1)$$;
CREATE TABLE t (
    word text CHECK (soundex(word) LIKE 'own %'),
    numbers vector DEFAULT '{1,2}'::vector,
    path text DEFAULT 'a/b'::ltree,
    words text GENERATED ALWAYS AS (dmetaphone(word)) STORED
);
CREATE UNIQUE INDEX ON t (unaccent(word));
CREATE VIEW v (a, b, c, d, e) AS
    SELECT soundex(word), dmetaphone(word), word::tsvector, '{3}'::vector, 'c/d'::ltree FROM t;
CREATE FUNCTION standard() RETURNS text RETURN dmetaphone('b a'::tsvector) || soundex('e/f'::ltree);
CREATE FUNCTION quoted() RETURNS vector LANGUAGE plpgsql AS $$DECLARE x vector = '{4}'; BEGIN RETURN x; END$$;
INSERT INTO t VALUES ('dogs');
CREATE VIEW untyped AS SELECT '{"a": 2}' @@ '$.a > 1' AS holds;
