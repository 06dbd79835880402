BEGIN;
INSERT INTO t VALUES ('Dogs'), ('cats') ON CONFLICT DO NOTHING RETURNING *;
SELECT * FROM v ORDER BY 1;
SELECT standard(), quoted(), soundex('a'), unaccent('a'), '{5}'::vector AS a, 'g/h'::ltree AS b;
ROLLBACK;
SELECT * FROM untyped;
SELECT ascii(unaccent(chr(233) COLLATE "C")) AS code;
