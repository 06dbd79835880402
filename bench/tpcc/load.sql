-- The initial population of TPC-C (clause 4.3.3), for PostgreSQL. harness/bench/tpcc.py sets the variables.
-- The same sizes give the same rows, but for their dates.
SET seed = 0;
CREATE FUNCTION uniform(low int, high int) RETURNS int RETURN low + floor(random() * (high - low + 1));
-- 64 random letters and digits.
CREATE FUNCTION noise() RETURNS text
  RETURN replace(replace(encode(sha384(float8send(random())), 'base64'), '+', 'a'), '/', 'b');
CREATE FUNCTION string(low int, high int) RETURNS text RETURN left(noise(), uniform(low, high));
CREATE FUNCTION digits(length int) RETURNS text RETURN lpad(uniform(0, (10 ^ length)::int - 1)::text, length, '0');
CREATE FUNCTION item_data() RETURNS text
  RETURN CASE WHEN random() < 0.1 THEN overlay(string(26, 50) PLACING 'ORIGINAL' FROM uniform(1, 19)) ELSE string(26, 50) END;
\set address 'string(10, 20), string(10, 20), string(10, 20), chr(uniform(65, 90)) || chr(uniform(65, 90)), digits(4) || 11111'

INSERT INTO item
SELECT i, uniform(1, 10000), string(14, 24), uniform(100, 10000) / 100.0, item_data() FROM generate_series(1, :items) i;

INSERT INTO warehouse
SELECT w, string(6, 10), :address, uniform(0, 2000) / 10000.0, 100 * :customers FROM generate_series(1, :warehouses) w;

INSERT INTO stock
SELECT w_id, i, uniform(10, 100), left(noise(), 24), left(noise(), 24), left(noise(), 24), left(noise(), 24), left(noise(), 24),
  left(noise(), 24), left(noise(), 24), left(noise(), 24), left(noise(), 24), left(noise(), 24), 0, 0, 0, item_data()
FROM warehouse, generate_series(1, :items) i ORDER BY 1, 2;

INSERT INTO district
SELECT w_id, d, string(6, 10), :address, uniform(0, 2000) / 10000.0, 10 * :customers, :customers + 1
FROM warehouse, generate_series(1, 10) d ORDER BY 1, 2;

-- The first customers of a district have each last name once. The others' are NURand(255) with C = 157.
INSERT INTO customer
SELECT d_w_id, d_id, c, string(8, 16), 'OE', :last_name, :address, digits(8) || digits(8), now(),
  CASE WHEN random() < 0.1 THEN 'BC' ELSE 'GC' END, 50000, uniform(0, 5000) / 10000.0, -10, 10, 1, 0,
  left(noise() || noise() || noise() || noise() || noise() || noise() || noise() || noise(), uniform(300, 500))
FROM (
  SELECT d_w_id, d_id, c, CASE WHEN c <= :names THEN c - 1 ELSE ((uniform(0, 255) | uniform(0, :names - 1)) + 157) % :names END AS name
  FROM district, generate_series(1, :customers) c ORDER BY 1, 2, 3) numbered;

INSERT INTO history SELECT c_w_id, c_d_id, c_id, c_w_id, c_d_id, now(), 10, string(12, 24) FROM customer;

INSERT INTO orders
SELECT c_w_id, c_d_id, o, c_id, now(), CASE WHEN o <= :delivered THEN uniform(1, 10) END, uniform(5, 15), 1
FROM (SELECT c_w_id, c_d_id, c_id, row_number() OVER (PARTITION BY c_w_id, c_d_id ORDER BY random()) AS o FROM customer) shuffled;

INSERT INTO new_order SELECT o_w_id, o_d_id, o_id FROM orders WHERE o_id > :delivered;

INSERT INTO order_line
SELECT o_w_id, o_d_id, o_id, line, uniform(1, :items), o_w_id, CASE WHEN o_id <= :delivered THEN o_entry_d END, 5,
  CASE WHEN o_id <= :delivered THEN 0 ELSE uniform(1, 999999) / 100.0 END, left(noise(), 24)
FROM orders, generate_series(1, o_ol_cnt) line;
