-- What users do with pinned rows. The simulator and harness/compat/regions/residency.py both run it, at a node
-- of the region {home}. A line is a statement. The first paragraph is the schema; the others may follow in
-- any order and any number of times. {marker} must reach no disk of another region, and {n} is new in each
-- run.
ALTER DATABASE isochrone PRIMARY REGION "{far}"
ALTER DATABASE isochrone ADD REGION "{home}"
CREATE TABLE open (id int8 PRIMARY KEY, note text) LOCALITY REGIONAL
CREATE TABLE patients (id int8 PRIMARY KEY, name text, notes text) LOCALITY REGIONAL IN "{home}"
CREATE INDEX patients_name ON patients (name)
CREATE TABLE cards (holder text PRIMARY KEY, pin text, uses int8 DEFAULT 0) LOCALITY REGIONAL BY ROW
CREATE UNIQUE INDEX cards_pin ON cards (pin)
CREATE TABLE visits (id bigserial PRIMARY KEY, holder text REFERENCES cards ON DELETE CASCADE) LOCALITY REGIONAL BY ROW
CREATE TABLE scans (day int8, image text) PARTITION BY LIST (day)
ALTER TABLE scans CONFIGURE ZONE USING constraints = '[+region={home}]'
SELECT pg_create_logical_replication_slot('reader', 'pgoutput')

INSERT INTO patients SELECT {n} * 1000 + g, '{marker}' || g FROM generate_series(1, 30) g

INSERT INTO patients SELECT {n} * 1000, 'large', string_agg('{marker}' || md5(g::text), '') FROM generate_series(1, 2000) g

BEGIN
INSERT INTO open VALUES ({n}, 'first')
INSERT INTO patients VALUES ({n} * 1000, '{marker}')
INSERT INTO cards (holder, pin) VALUES ('{marker}{n}', '{n}{marker}')
INSERT INTO open VALUES (-{n}, 'last')
COMMIT

BEGIN ISOLATION LEVEL SERIALIZABLE
SELECT count(*) FROM patients WHERE name = '{marker}1'
SELECT count(*) FROM cards WHERE holder = '{marker}'
INSERT INTO open VALUES ({n}, 'after a read')
COMMIT

INSERT INTO cards (holder, pin) VALUES ('{marker}{n}', '{n}{marker}')
INSERT INTO visits (holder) VALUES ('{marker}{n}')
UPDATE cards SET uses = uses + 1 WHERE pin = '{n}{marker}'

INSERT INTO cards (holder) VALUES ('{marker}') ON CONFLICT (holder) DO UPDATE SET uses = cards.uses + 1

UPDATE patients SET notes = name WHERE id % 3 = 0
DELETE FROM patients WHERE id % 7 = 0
DELETE FROM cards WHERE holder = (SELECT min(holder) FROM cards)

ANALYZE

ALTER TABLE patients ALTER id TYPE int8 USING id + 0

ALTER TABLE cards ALTER uses TYPE int8 USING uses + 0

ALTER TABLE patients ALTER id TYPE int8 USING id + 0 CONCURRENTLY

BEGIN
TRUNCATE patients
INSERT INTO patients VALUES ({n} * 1000, '{marker}')
COMMIT

TRUNCATE cards CASCADE
INSERT INTO cards (holder, pin) VALUES ('{marker}{n}', '{n}{marker}')

CREATE INDEX patients_{n} ON patients (lower(name), name)
DROP INDEX patients_{n}

CREATE INDEX CONCURRENTLY cards_{n} ON cards (pin, holder)
DROP INDEX cards_{n}

REINDEX TABLE patients

CREATE TABLE scans_{n} PARTITION OF scans FOR VALUES IN ({n})
INSERT INTO scans VALUES ({n}, '{marker}')

BEGIN
CREATE TABLE new_{n} (name text PRIMARY KEY) LOCALITY REGIONAL IN "{home}"
INSERT INTO new_{n} SELECT DISTINCT name FROM patients
COMMIT
DROP TABLE new_{n}

BEGIN
TRUNCATE patients
INSERT INTO patients VALUES ({n} * 1000, '{marker}')
ROLLBACK

CREATE TABLE new_{n} (name text PRIMARY KEY)
ALTER TABLE new_{n} CONFIGURE ZONE USING constraints = '[+region={home}]'
INSERT INTO new_{n} VALUES ('{marker}')

RESTORE TABLE patients AS old_{n} AS OF SYSTEM TIME '-1s'

RESTORE TABLE patients AS OF SYSTEM TIME '-1s'

ALTER TABLE patients SPLIT AT VALUES ({n} * 1000)

CREATE TABLE open_{n} (id int8 PRIMARY KEY)
INSERT INTO open_{n} VALUES ({n})
