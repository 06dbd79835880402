-- The tables of shapes.py. :sales, :buyers, :products and :jobs are their sizes.
-- A statement with :first and :last runs once for each batch of the numbers from 1 to :sales.
CREATE TABLE region (id int PRIMARY KEY, name text NOT NULL);
CREATE TABLE buyer (id int PRIMARY KEY, region int NOT NULL, referrer int, email varchar(60) NOT NULL UNIQUE,
    name text NOT NULL, token uuid NOT NULL UNIQUE, deleted timestamptz);
CREATE INDEX ON buyer (region, name);
CREATE INDEX ON buyer (referrer);
CREATE INDEX ON buyer (lower(email));
CREATE INDEX ON buyer (name) WHERE deleted IS NULL;
CREATE TABLE product (id int PRIMARY KEY, category int NOT NULL, price numeric(8, 2), attributes jsonb);
CREATE INDEX ON product (category, price DESC);
CREATE INDEX ON product USING gin (attributes);
CREATE TABLE sale (id bigint PRIMARY KEY, buyer int NOT NULL, agent int, state text NOT NULL,
    placed timestamptz NOT NULL, total int NOT NULL, note text);
CREATE INDEX ON sale (buyer, placed);
CREATE INDEX ON sale (agent);
CREATE INDEX ON sale (placed, id);
CREATE INDEX ON sale (state, total);
CREATE TABLE old_sale (LIKE sale, PRIMARY KEY (id));
CREATE INDEX ON old_sale (buyer, placed);
CREATE INDEX ON old_sale (placed, id);
CREATE TABLE item (sale bigint, line int, product int NOT NULL, quantity int NOT NULL,
    PRIMARY KEY (sale, line));
CREATE INDEX ON item (product);
CREATE TABLE job (id bigint PRIMARY KEY, state text NOT NULL, priority int NOT NULL);
CREATE INDEX ON job (priority, id) WHERE state = 'ready';
CREATE TABLE message (id bigint PRIMARY KEY, body text);

CREATE VIEW paid_sale AS SELECT * FROM sale WHERE state = 'paid';
CREATE VIEW guarded_sale WITH (security_barrier) AS SELECT * FROM sale WHERE state <> 'void';
CREATE VIEW every_sale AS SELECT * FROM sale UNION ALL SELECT * FROM old_sale;
CREATE VIEW sale_detail AS SELECT s.*, b.email, r.name AS region
    FROM sale s LEFT JOIN buyer b ON b.id = s.buyer LEFT JOIN region r ON r.id = b.region;
CREATE VIEW buyer_total AS SELECT buyer, count(*) AS sales, sum(total) AS total FROM sale GROUP BY buyer;
CREATE FUNCTION sales_in(text) RETURNS SETOF sale LANGUAGE sql STABLE
    AS 'SELECT * FROM sale WHERE state = $1';
CREATE FUNCTION near(a bigint, b bigint) RETURNS bool LANGUAGE sql IMMUTABLE
    AS 'SELECT a BETWEEN b - 5 AND b + 5';
CREATE FUNCTION buyer_of(text) RETURNS int LANGUAGE sql STABLE AS 'SELECT id FROM buyer WHERE email = $1';
SET app.buyer = '17';

INSERT INTO region SELECT g, 'region ' || g FROM generate_series(1, 50) g;
INSERT INTO buyer SELECT g, g % 50 + 1, nullif(g / 4, 0), 'Buyer' || g || '@example.org',
    left(md5(g || 'n'), 8), md5(g::text)::uuid, CASE WHEN g % 11 = 0 THEN timestamptz '2025-06-01' END
    FROM generate_series(1, :buyers) g;
INSERT INTO product SELECT g, g % 20, g * 37 % 10000 / 100.0, jsonb_build_object('model', g)
    FROM generate_series(1, :products) g;
-- Three sales share each minute. One in 9,000 has no agent, and one in 10,007 is disputed.
INSERT INTO sale SELECT g, g * 7919 % :buyers + 1,
    CASE WHEN g % 9000 <> 1 THEN g * 31 % (:buyers - 2) + 1 END,
    CASE WHEN g % 10007 = 500 THEN 'disputed' WHEN g % 101 = 0 THEN 'open' WHEN g % 23 = 0 THEN 'void'
        ELSE 'paid' END,
    timestamptz '2025-01-01' + g / 3 * interval '1 minute', g * 613 % (:buyers + 1),
    CASE WHEN g % 3 = 0 THEN 'note ' || g END
    FROM generate_series(:first::bigint, :last) g;
INSERT INTO old_sale SELECT -id, buyer, agent, state, placed, total, note FROM sale
    WHERE id BETWEEN :first AND :last AND id % 13 = 0;
INSERT INTO item SELECT g, line, (g / 3 * 17 + line * 101) % :products + 1, g % 5 + line
    FROM generate_series(:first, :last) g, generate_series(1, 2) line WHERE g % 3 = 0;

-- Nine tenths of each queue have been worked off.
INSERT INTO job SELECT g, 'ready', g % 3 FROM generate_series(1, :jobs) g;
UPDATE job SET state = 'done' WHERE id <= :jobs * 9 / 10;
INSERT INTO message SELECT g, 'message ' || g FROM generate_series(1, :jobs) g;
DELETE FROM message WHERE id <= :jobs * 9 / 10;
