-- ROLE: STATEMENT, in order, after matrix.sql.
root: select relacl from pg_class where relname = 't'
keeper: revoke select on t from granted
keeper: revoke grant option for select on t from granted cascade; select relacl from pg_class where relname = 't'
regranted: table t

root: create role manager createrole createdb; create role boss superuser; create role auditor bypassrls in role pg_read_all_data
manager: create role made; grant outsider to made with admin option; alter role made login
manager: create role strong superuser
manager: create role strong bypassrls
manager: create role strong in role boss
manager: alter role boss password 'n'
manager: drop role boss
made: grant outsider to revoked
made: create database d
manager: create database d
made: drop database d
manager: drop database d
made: drop owned by keeper
auditor: select count(*), row_security_active('t') from t
auditor: delete from t
granted: set local row_security = off; table t

-- Code of another role.
outsider: create function open.up() returns void security definer language plpgsql as 'begin reset role; end'
root: select open.up()
outsider: create function open.who() returns text language plpgsql as 'begin return current_user; end'
outsider: create materialized view open.m as select open.who()
root: refresh materialized view open.m; select *, current_user from open.m
root: create function open.fails() returns int security definer language plpgsql as 'begin return 1 / 0; end'
outsider: do 'begin perform open.fails(); exception when division_by_zero then perform from t; end'
outsider: create view open.peek as select * from t
root: table open.peek

-- Nothing is told of hidden rows.
root: create table docs (k int primary key, who name, secret int check (k < 50)); grant all on docs to public; alter table docs enable row level security
root: insert into docs values (1, 'outsider', 1), (2, 'keeper', 0), (3, 'outsider', 77)
outsider: table docs
root: create policy own on docs using (who = current_user)
outsider: select k from docs where 1 / secret >= 0 order by k
outsider: select k from docs where k = 2
outsider: select k from docs where k = 2 and open.tell(secret) for share
outsider: select min(secret), max(k) from docs
outsider: select d.k from open.free f join docs d using (k) order by 1
outsider: select d.k from open.free f join docs d on 1 / d.secret = f.k
outsider: select f.k from open.free f where exists (select from docs d where 1 / d.secret = f.k)
outsider: select f.k, (select secret from docs d where d.k = f.k) from open.free f order by 1
outsider: with docs2 as (table docs) select count(*) from docs2 a, docs2 b
outsider: update docs set secret = 5 where k = 2 returning *
outsider: update docs set who = 'keeper' where k = 1
outsider: delete from docs where k = 2 and open.tell(secret)
outsider: insert into docs values (2, 'outsider') on conflict (k) do update set secret = 1 / docs.secret
outsider: insert into docs values (9, null)
outsider: create view open.mine as select * from docs where open.tell(secret); update open.mine set k = k
root: create view wall with (security_barrier) as select * from docs where k in (select 1); grant all on wall to public
outsider: select k from wall where open.tell(secret)
outsider: update wall set k = k where open.tell(secret)
outsider: create view open.over as select * from wall where open.tell(secret); update open.over set k = k
outsider: create function open.detail(s text) returns text language plpgsql as 'declare d text; begin execute s; exception when others then get stacked diagnostics d = pg_exception_detail; return d; end'
outsider: select open.detail('update docs set k = 50 where k = 3') like '%77%'

-- Policies as objects.
root: select policyname, permissive, roles, cmd, qual is null, with_check is null from pg_policies order by 1
root: create policy own on docs using (true)
root: create policy bad on docs for insert using (true)
root: create policy bad on docs using (count(*) > 0)
root: create policy bad on docs using (k)
root: create policy bad on wall using (true)
root: create table members (who name); grant select on members to public; create policy listed on docs to made using (who in (select m.who from members m))
made: create temp table members as select 'keeper'::name who; select count(*) from docs; drop table members
root: alter table members rename to people; insert into people values ('keeper')
made: table docs
root: drop table people
root: drop role made
root: drop table people cascade; select policyname from pg_policies where tablename = 'docs'
root: alter policy own on docs rename to self; alter policy self on docs using (k in (select k from docs))
outsider: table docs
root: alter table docs disable row level security
outsider: select count(*) from docs
root: drop policy self on docs; drop policy if exists self on docs

root: create role loader; create table loaded (k int, v int, w int); grant insert (k, v) on loaded to loader
loader: copy loaded (k, v) from stdin
loader: copy loaded (k, w) from stdin;
loader: copy loaded from stdin;
root: alter table loaded enable row level security
loader: copy loaded (k, v) from stdin;
