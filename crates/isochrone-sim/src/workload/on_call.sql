-- One doctor must stay on call, while another column of the same rows counts their visits.
CREATE TABLE IF NOT EXISTS doctors (id int8 PRIMARY KEY, on_call int8 NOT NULL, visits int8 NOT NULL);
CREATE TABLE IF NOT EXISTS wards (id int8 PRIMARY KEY, visits int8 NOT NULL);
INSERT INTO doctors SELECT g, 1, 0 FROM generate_series(1, 3) g ON CONFLICT DO NOTHING;
INSERT INTO wards SELECT g, 0 FROM generate_series(1, 8) g ON CONFLICT DO NOTHING;

-- transaction 3
UPDATE doctors SET on_call = 0 WHERE id = {1..3} AND (SELECT sum(on_call) FROM doctors) > 1;
SELECT on_call FROM doctors WHERE id = {1..3};

-- transaction
UPDATE doctors SET on_call = 1 WHERE id = {1..3};

-- transaction 3
SELECT on_call FROM doctors WHERE id = {1..3};
UPDATE doctors SET visits = visits + 1 WHERE id = {1..3};
UPDATE wards SET visits = visits + 1 WHERE id = {1..8};

-- invariant
SELECT sum(on_call) FROM doctors HAVING sum(on_call) < 1;

-- invariant
SELECT sum(visits) FROM doctors HAVING sum(visits) <> (SELECT sum(visits) FROM wards);
