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

-- Texts that differ in constants share a plan, but roles and grants do not.
root: create policy own on docs using (who = current_user); alter table docs enable row level security
root: select secret from docs where k = 1
outsider: select secret from docs where k = 2
keeper: select secret from docs where k = 2
root: select secret from docs where k = 3; set role keeper; select secret from docs where k = 1; reset role
root: update docs set who = 'outsider' where k = 1
outsider: update docs set who = 'keeper' where k = 3
outsider: update docs set who = 'outsider' where k = 2
outsider: select k from docs where k > 0 and secret - 2147483647 - 2 < 0 order by k
root: select w from loaded where k = 7
loader: select w from loaded where k = 8
root: revoke select on docs from public
outsider: select secret from docs where k = 3
root: grant select on docs to public

-- A change through a view gets the policies of its table first.
outsider: create view open.fence with (security_barrier) as select * from docs where open.tell(secret)
outsider: update open.fence set secret = 3
outsider: update open.fence set secret = 4 from open.free f where f.k = 1
outsider: update open.fence d set secret = 5 from open.free f where f.k = d.k returning d.who
outsider: with c as (update open.mine set secret = 6 returning k) select sum(k) from c
outsider: create view open.first as with d as (table docs) select * from open.free where k in (select k from d); delete from open.first
outsider: create view open.next as select *, (select count(*) from docs) n from docs; update open.next set k = 1 where k = 1 returning n
outsider: create view open.checked as select * from docs where k < 9 with check option; insert into open.checked values (8, 'keeper')

-- A referential action runs as the owner of its table.
root: create table parent (k int primary key); insert into parent values (1), (2); grant references on parent to outsider
outsider: create table open.kid (k int references parent on delete set null, who text); insert into open.kid values (1), (2)
outsider: create function open.sign() returns trigger language plpgsql as 'begin new.who = current_user; return new; end'
outsider: create trigger sign before update on open.kid for each row execute function open.sign()
root: delete from parent where k = 1 returning current_user; select who, current_user from open.kid where k is null

-- What a role makes later does not change what others have stored.
outsider: create function open.twice(int) returns int language sql immutable as 'select 2 * $1'
root: create domain closed.word as text; create view typed as select 'long'::name n; grant select on typed to public
root: set local search_path = public, closed, open; create table ruled (w varchar check (length(w) < 3), d text default current_setting('bytea_output'), e text default 'long'::word, n int default twice(2) check (twice(n) > 0)); create unique index on ruled (twice(n)); grant all on ruled to public
root: set local search_path = public, open; alter table ruled alter n type int using twice(n); alter table ruled add check (twice(n) < 99), add g int generated always as (twice(n)) stored, alter n set default twice(3); create domain even int default twice(1) check (twice(value) > 0); select 2::even
root: set local search_path = public, open; create trigger ruling before insert on ruled for each row when (twice(new.n) > 0) execute function fired(); insert into ruled (n) values (1) on conflict (twice(n)) do nothing
outsider: create function open.length(varchar) returns int language sql immutable as 'select 1'; create domain open.word as varchar(1); create domain open.name as varchar(1)
outsider: create function open.current_setting(text) returns text language sql as 'select 1'; create function open.pg_get_userbyid(oid) returns name language sql as 'select current_user'
outsider: set local search_path = open, public, pg_catalog; insert into ruled values ('long')
outsider: set local search_path = open, public, pg_catalog; insert into ruled values ('a') returning *; table typed; select tableowner from pg_tables where tablename = 't'
root: create function open.parents() returns bigint security definer language sql return (select count(*) from parent)
outsider: create temp table parent (); select open.parents(); drop table parent
