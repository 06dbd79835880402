-- Five definitions that call a built-in function with named arguments, which cluster version 2 cannot store.
\set ON_ERROR_ROLLBACK on
\set call 'make_date(year => 2020, month => 1, day => 2)'
BEGIN;
CREATE TABLE dated (d date);
CREATE VIEW named AS SELECT :call;
ALTER TABLE dated ADD CHECK (d > :call);
ALTER TABLE dated ALTER d SET DEFAULT :call;
CREATE INDEX ON dated (d) WHERE d > :call;
CREATE POLICY named ON dated USING (d > :call);
-- These work at every version.
SELECT :call;
CREATE FUNCTION own(x int) RETURNS int LANGUAGE sql AS 'SELECT x';
CREATE VIEW known AS SELECT own(x => 1), make_interval(days => 1);
ROLLBACK;
