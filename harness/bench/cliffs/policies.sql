-- A service with tenants, whose rows are guarded by policies.
CREATE TABLE project (id int PRIMARY KEY, name text, is_public bool);
CREATE TABLE member (project_id int, person int, role text, PRIMARY KEY (project_id, person));
CREATE TABLE task (id int PRIMARY KEY, project_id int, owner int, state text, title text);
CREATE TABLE remark (id int PRIMARY KEY, task_id int, project_id int, body text);
CREATE TABLE tag (task_id int, name text, PRIMARY KEY (task_id, name));
INSERT INTO project SELECT g, 'project ' || g, g = 1 FROM generate_series(1, :n / 20) g;
INSERT INTO member SELECT g / 4 + 1, g / 2, (ARRAY['admin', 'user'])[g % 2 + 1] FROM generate_series(0, :n / 5 - 1) g
  ON CONFLICT DO NOTHING;
INSERT INTO task SELECT g, (g - 1) / 20 + 1, g / 10, (ARRAY['open', 'done'])[g % 2 + 1], md5(g::text)
  FROM generate_series(1, :n) g;
INSERT INTO remark SELECT g, (g - 1) / 2 + 1, (g - 1) / 40 + 1, md5(g::text) FROM generate_series(1, 2 * :n) g;
INSERT INTO tag SELECT g, 'tag ' || g % 7 FROM generate_series(1, :n) g;
CREATE INDEX ON member (person);
CREATE INDEX ON task (project_id);
CREATE INDEX ON task (owner);
CREATE INDEX ON remark (project_id);
CREATE INDEX ON remark (task_id);
CREATE FUNCTION tenant() RETURNS int LANGUAGE sql STABLE AS $$ SELECT current_setting('app.tenant')::int $$;
CREATE FUNCTION me() RETURNS int LANGUAGE plpgsql STABLE AS $$
  BEGIN RETURN (current_setting('app.claims')::jsonb ->> 'sub')::int; END $$;
CREATE FUNCTION my_projects() RETURNS int[] LANGUAGE sql STABLE SECURITY DEFINER AS $$
  SELECT array_agg(project_id) FROM member WHERE person = me() $$;
CREATE FUNCTION my_project_set() RETURNS SETOF int LANGUAGE sql STABLE SECURITY DEFINER AS $$
  SELECT project_id FROM member WHERE person = me() $$;
CREATE FUNCTION is_member(p int) RETURNS bool LANGUAGE sql STABLE SECURITY DEFINER AS $$
  SELECT EXISTS (SELECT FROM member WHERE project_id = p AND person = me()) $$;
CREATE FUNCTION tasks_of_tenant() RETURNS bigint LANGUAGE plpgsql STABLE AS $$
  DECLARE wanted text := 'open';
  BEGIN RETURN (SELECT count(*) FROM task WHERE project_id = tenant() AND state = wanted); END $$;
CREATE FUNCTION project_named(name text) RETURNS int LANGUAGE plpgsql STABLE AS $$
  BEGIN RETURN split_part(name, ' ', 2); END $$;
CREATE FUNCTION tasks_of(name text) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
  BEGIN RETURN (SELECT count(*) FROM task WHERE project_id = project_named(name)); END $$;
CREATE ROLE tenant_:n;
CREATE ROLE member_:n;
CREATE ROLE array_:n;
CREATE ROLE set_:n;
CREATE ROLE exists_:n;
CREATE ROLE function_:n;
GRANT ALL ON ALL TABLES IN SCHEMA public TO PUBLIC;
ALTER TABLE task ENABLE ROW LEVEL SECURITY;
ALTER TABLE remark ENABLE ROW LEVEL SECURITY;
ALTER TABLE project ENABLE ROW LEVEL SECURITY;
CREATE POLICY tenant ON task TO tenant_:n USING (project_id = tenant());
CREATE POLICY tenant ON remark TO tenant_:n USING (project_id = tenant());
CREATE POLICY tenant ON project TO tenant_:n USING (id = tenant());
CREATE POLICY member ON task TO member_:n
  USING (owner = me() OR project_id IN (SELECT project_id FROM member WHERE person = me()));
CREATE POLICY member ON remark TO member_:n USING (EXISTS (SELECT FROM task WHERE task.id = task_id));
CREATE POLICY member ON project TO member_:n
  USING (is_public OR id IN (SELECT project_id FROM member WHERE person = me()));
CREATE POLICY by_array ON task TO array_:n USING (project_id = ANY (my_projects()));
CREATE POLICY by_set ON task TO set_:n USING (project_id IN (SELECT my_project_set()));
CREATE POLICY by_exists ON task TO exists_:n
  USING (EXISTS (SELECT FROM member m WHERE m.project_id = task.project_id AND m.person = me()));
CREATE POLICY by_function ON task TO function_:n USING (is_member(project_id));
SET app.tenant = 7;
SET app.claims = '{"sub": 12}';

-- probe: tenant_list
SET LOCAL ROLE tenant_:n; SELECT count(*), max(title) FROM task;
-- probe: tenant_subquery
SET LOCAL ROLE tenant_:n; SELECT (SELECT count(*) FROM task), (SELECT count(*) FROM remark);
-- probe: tenant_correlated
SET LOCAL ROLE tenant_:n; SELECT id, (SELECT max(body) FROM remark WHERE length(body) > t.id % 30) FROM task t;
-- probe: tenant_exists
SET LOCAL ROLE tenant_:n; SELECT name FROM project WHERE is_public OR EXISTS (SELECT FROM task WHERE state = 'open');
-- probe: tenant_join
SET LOCAL ROLE tenant_:n; SELECT count(*) FROM project p JOIN task t ON t.project_id = p.id JOIN remark r ON r.task_id = t.id;
-- probe: tenant_lateral
SET LOCAL ROLE tenant_:n; SELECT t.id, r.id FROM task t, LATERAL (SELECT id FROM remark ORDER BY body LIMIT t.id % 2) r;
-- probe: tenant_with
SET LOCAL ROLE tenant_:n; WITH t AS MATERIALIZED (SELECT * FROM task) SELECT count(*) FROM t, t u WHERE t.id < u.id;
-- probe: tenant_update
SET LOCAL ROLE tenant_:n; UPDATE task SET title = 'x' WHERE id IN (SELECT task_id FROM remark);
-- probe: tenant_insert
SET LOCAL ROLE tenant_:n; INSERT INTO remark SELECT -g, 1, 7, '' FROM generate_series(1, :n / 10) g;
-- probe: member_by_key
SET LOCAL ROLE member_:n; SELECT title FROM task WHERE id = 125;
-- probe: member_list
SET LOCAL ROLE member_:n; SELECT count(*) FROM task;
-- probe: member_join
SET LOCAL ROLE member_:n; SELECT count(*) FROM task JOIN tag ON tag.task_id = task.id JOIN project p ON p.id = project_id;
-- probe: member_nested
SET LOCAL ROLE member_:n; SELECT count(*) FROM remark WHERE project_id = 7;
-- probe: member_nested_all
SET LOCAL ROLE member_:n; SELECT count(*) FROM remark;
-- probe: array_of_projects
SET LOCAL ROLE array_:n; SELECT (SELECT count(*) FROM task);
-- probe: set_of_projects
SET LOCAL ROLE set_:n; SELECT count(*) FROM task JOIN tag ON task_id = id;
-- probe: exists_member
SET LOCAL ROLE exists_:n; SELECT count(*) FROM task;
-- probe: function_for_each_row
SET LOCAL ROLE function_:n; SELECT count(*) FROM task WHERE id <= :n / 10;
-- probe: stable_call_in_routine
SELECT tasks_of_tenant();
-- probe: stable_call_of_argument
SELECT tasks_of('project 7');
-- probe: stable_call_of_outer_row
SELECT (SELECT max(title) FROM task WHERE project_id = project_named(p.name)) FROM project p WHERE id < 9;
-- probe: stable_call_between
SELECT count(*) FROM task WHERE id BETWEEN me() AND me() + 10;
-- probe: stable_call_in_list
SELECT count(*) FROM task WHERE owner IN (me(), tenant());
-- probe: stable_call_under_or
SELECT count(*) FROM task WHERE owner = me() OR project_id = tenant();
-- probe: stable_call_in_left_join
SELECT count(t.id) FROM project p LEFT JOIN task t ON t.owner = me() AND t.state <> p.name WHERE p.id < 4;
-- probe: subquery_under_or_before_join
SELECT count(*) FROM project p JOIN task t ON t.project_id = p.id JOIN remark r ON r.task_id = t.id
 WHERE p.is_public OR EXISTS (SELECT FROM member m WHERE m.project_id = p.id AND m.person = 12);
-- probe: count_in_condition_before_join
SELECT count(*) FROM project p JOIN task t ON t.project_id = p.id JOIN remark r ON r.task_id = t.id
 WHERE (SELECT min(person) FROM member m WHERE m.project_id = p.id) = 12;
