SELECT * FROM v;
SELECT * FROM w;
BEGIN;
INSERT INTO literals TABLE literals;
-- Each index finds the entry that it has, so only the last row is new.
INSERT INTO t VALUES (1, 2, 2, 2), (3, 1, 3, 3), (4, 4, 1, 4), (5, 5, 5, 1), (6, 6, 6, 6)
ON CONFLICT DO NOTHING RETURNING a, stored;
INSERT INTO t (a) VALUES (1) ON CONFLICT (a) WHERE n IN (r, 7) DO NOTHING;
INSERT INTO t (b) VALUES (1) ON CONFLICT (b, (padded IN (word, 'x'))) DO NOTHING;
DELETE FROM t;
INSERT INTO t VALUES (1, 1, 1, 1);
ROLLBACK;
