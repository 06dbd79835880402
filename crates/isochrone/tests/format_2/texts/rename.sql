-- Renames what the definitions of fill.sql use, and gives the old names to other objects.
\set QUIET on
\set ON_ERROR_STOP on
-- These bodies cannot be told from quoted ones, so they are never rewritten.
SELECT 'DROP FUNCTION ' || string_agg(proname, ', ') FROM pg_proc WHERE proname ~ '^(standard|rows)_' \gexec
ALTER TYPE lib.mood RENAME VALUE 'ok' TO 'fine';
ALTER TYPE lib.mood RENAME VALUE 'sad' TO 'ok';
ALTER TYPE lib.mood RENAME TO temper;
ALTER TYPE pair RENAME ATTRIBUTE x TO z;
ALTER TYPE pair RENAME TO couple;
ALTER TYPE growing ADD ATTRIBUTE z int;
ALTER TYPE datetime RENAME TO moment;
ALTER TYPE span SET SCHEMA lib;
ALTER DOMAIN lib.small RENAME TO little;
ALTER FUNCTION lib.plus RENAME TO added;
ALTER FUNCTION second_of SET SCHEMA lib;
ALTER SEQUENCE lib.counter RENAME TO tally;
ALTER TABLE computed RENAME a TO "select";
ALTER TABLE guarded RENAME a TO k;
ALTER TABLE words RENAME "order" TO rank;
ALTER TABLE words RENAME "default" TO "order";
ALTER TABLE lib.items RENAME a TO note;
ALTER TABLE lib.items RENAME k TO a;
ALTER TABLE lib.items RENAME TO things;
ALTER TABLE notes RENAME TO items;
ALTER SCHEMA lib RENAME TO library;
CREATE SCHEMA lib;
CREATE TYPE lib.mood AS ENUM ('it''s', 'ok', 'sad');
CREATE SEQUENCE lib.counter MAXVALUE 2;
CREATE TABLE notes (k int, note text);
CREATE FUNCTION lib.plus(int) RETURNS int LANGUAGE sql AS 'select -1';
CREATE FUNCTION library.added(int) RETURNS int LANGUAGE sql AS 'select -1';
