-- Online index builds beside writers (BF1, BF2). The last rows are backfilled, and some of them share a key now and then.
CREATE TABLE IF NOT EXISTS items (id int8 PRIMARY KEY, code int8, size int8);
INSERT INTO items SELECT g, g, 0 FROM generate_series(1, 300) g ON CONFLICT DO NOTHING;

-- transaction 40
UPDATE items SET size = {1..3} WHERE id = {280..300};

-- transaction 20
UPDATE items SET code = {280..299} WHERE id = 300;

-- transaction 60
UPDATE items SET code = NULL WHERE id = 300;

-- transaction
CREATE INDEX IF NOT EXISTS by_size ON items (size);

-- transaction 2
CREATE UNIQUE INDEX IF NOT EXISTS by_code ON items (code);

-- transaction
DROP INDEX IF EXISTS by_size, by_code;

-- invariant
SELECT * FROM isochrone.index_faults;
