-- Conditions that name a row of the trigger with the schema of a table of the same name.
CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TABLE new (n int);
CREATE TABLE old (n int);
INSERT INTO old VALUES (1), (3);
CREATE TRIGGER large BEFORE INSERT ON new FOR EACH ROW WHEN (public.new.n > 2) EXECUTE FUNCTION skip();
CREATE TRIGGER small BEFORE INSERT ON new FOR EACH ROW WHEN (new.n < 2) EXECUTE FUNCTION skip();
CREATE TRIGGER empty BEFORE INSERT ON new FOR EACH ROW WHEN (public.new.* IS NULL) EXECUTE FUNCTION skip();
CREATE TRIGGER falls BEFORE UPDATE ON old FOR EACH ROW WHEN (isochrone.public.old.n > new.n) EXECUTE FUNCTION skip();
