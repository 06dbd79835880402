-- Five parts: the objects, their policies, policies that call functions, queries (@ is a table and two views
-- in turn), other statements.
create role keeper; create role granted; create role regranted; create role revoked; create role outsider;
create role heir in role granted; create role no_heir noinherit in role granted;
create schema open; grant all on schema open to public; create schema closed authorization keeper; grant create on schema public to keeper;
set role keeper;
create table t (k int primary key, v int, w int default 0); insert into t values (1, 1, 0), (2, 2, 0), (3, 3, 0), (4, 0, 9);
create view definer as select * from t; create view invoker with (security_invoker) as select * from t;
create materialized view stored as select k from t; create index by_v on t (v); create sequence s; create type mood as enum ('ok');
create table open.child (k int references t on delete cascade on update cascade); create table open.free (k int, v int);
create table open.counted (k serial, v int); create table open.ident (k int generated always as identity, v int); create table closed.c (k int);
insert into open.free values (1, 1), (2, 2), (3, 3), (7, 7); grant all on all tables in schema open, closed to public;
create function f() returns int language sql immutable as 'select 1';
create procedure p() language sql as 'select 1';
create function fired() returns trigger language plpgsql as 'begin return new; end';
create function open.as_owner() returns bigint language sql security definer as 'select count(*) from t';
create function open.as_caller() returns bigint language plpgsql as 'begin return (select count(*) from t); end';
create function open.tell(int) returns bool language plpgsql immutable cost 0.001 as 'begin return 1 / $1 >= 0; end';
create function open.nested() returns text language sql security definer
  as 'select current_user || session_user || open.as_caller()';
create function open.writes() returns int language sql security definer
  begin atomic update t set v = 7 where k = 1 returning w; end;
create function open.runs(text) returns name language plpgsql security definer
  as 'begin execute $1; return current_user; end';
create procedure open.clears() language sql security definer as 'delete from t';
create function guarded() returns name language sql security definer return current_user;
create table listed as select generate_series(1, 7) k;
create function open.owner_lists(int) returns bool language plpgsql stable security definer
  as 'begin return exists (select from listed where k = $1 and k <> 3); end';
create function open.caller_lists(int) returns bool language plpgsql stable
  as 'begin return exists (select from listed where k = $1); end';
revoke all on all routines in schema public from public; revoke all on type mood from public;
reset role;

alter table t enable row level security;
create policy seen on t for select using (exists (select from open.free where free.k = t.k));
create policy added on t for insert with check (v < 100);
create policy changed on t for update using (k in (1, 2, 4)) with check (v in (select k from open.free));
create policy removed on t for delete using (k > 2);
create policy narrow on t as restrictive to granted using (k <> 2);

alter policy seen on t using (open.owner_lists(k) and k <> 4);
alter policy added on t with check (open.caller_lists(v));
alter policy changed on t with check (guarded() = 'keeper');
alter policy removed on t using (pg_has_role(current_user, 'granted', 'usage'));

select * from @ order by k
select k from @ order by k
select count(*) from @
select r from @ r order by k
select k from @ order by v
select k from @ where open.tell(v) order by k
select count(*) from @ natural join open.free
select count(*) from open.free f left join @ r on r.k >= f.k - 100 and 1 / r.v >= 0
select (select max(w) from @)
select k from @ order by k for update
with c as (select v from @) select sum(v) from c
with c as (delete from @ where k = 3 returning k) select * from c
explain select v from @
insert into @ (k, v) values (7, 7)
insert into @ values (8, 8, 8)
insert into @ (k, v) values (7, 700)
insert into @ (k, v) values (8, 8) returning k
insert into @ (k, v) values (1, 7) on conflict do nothing
insert into @ (k, v) values (1, 7) on conflict (k) do update set v = 3
insert into @ (k, v) values (3, 7) on conflict (k) do update set v = excluded.v
insert into open.free select k, v from @
update @ set v = 7
update @ set v = 99 where k = 1
update @ set v = v where open.tell(v)
update @ set w = 1 where k = 2 returning v
update open.free f set v = r.v from @ r where r.k = f.k
update @ r set v = f.v from open.free f where f.k = r.k and open.tell(r.v)
delete from @
delete from @ where k > 1
insert into open.child values (4)
copy t to stdout
copy t (k) to stdout
copy (select v from @ order by k) to stdout
select open.as_owner()
select open.as_caller()
select open.nested(), current_user
select open.writes()
select guarded()
select f()
select nextval('s') > 0

merge into t using open.free f on f.k = t.k when matched then update set v = 5 when not matched then insert (k, v) values (7, 7)
merge into t using open.free f on f.k = t.k when matched then delete
select count(*) from stored
refresh materialized view stored
select nextval(n) > 0 from (values ('s')) v (n)
select setval('s', 5)
select is_called from s
select last_value > 0 from pg_sequences where sequencename = 's'
insert into open.counted (v) values (1)
insert into open.ident (v) values (1)
call p()
call open.clears(); select open.as_owner()
select open.as_owner(), open.as_caller()
select open.runs('create table n (k int)'); select tableowner from pg_tables where tablename = 'n'
select open.runs('grant select on t to session_user'); select count(*) from t
select open.runs('set role keeper')
select open.runs('reset session authorization')
select open.runs('select set_config(''role'', ''none'', true)')
select open.runs('reset all'), current_user
select open.runs('prepare q as table t; deallocate q'); select count(*) from t
select open.runs('declare c cursor for select open.as_caller()'); fetch c
do 'declare n int; begin n := f(); end'
table closed.c
set local search_path = closed; table c
create table closed.n (k int)
create table n (k int)
create temp table n (k serial primary key, up int references n); insert into n default values; alter table n add j serial
create table open.n as select v from t
create table open.n (like t including all)
create table open.n (k int references t)
create table open.n (m mood)
create table open.n (k int default nextval('s')); insert into open.n default values
create table open.n (k int); insert into open.n values (1); alter table open.n add v int default nextval('s')
create view open.n as select v from t; select count(*) from open.n
create view open.n as select * from t; update open.n set v = 1 where k = 1
create view open.n as select * from invoker where k < 3; update open.n set v = 1
create view open.n as select * from t where k in (select k from t); delete from open.n
create materialized view open.n as select v from t
create or replace view definer as select * from t
create or replace function open.as_owner() returns bigint language sql as 'select 1'
create function n() returns int language sql as 'select 1'
create type n as enum ()
create index on t (w)
create trigger n before insert on t for each row execute function fired()
create policy n on t using (true)
create schema n
create role n
truncate t cascade
lock t in access share mode
lock t in row exclusive mode
lock t
reindex table t
alter table t add n int
alter table t rename to n
alter table t set schema open
alter table t disable row level security
alter table t disable trigger user
alter table t disable trigger all
alter table t owner to current_user
alter table t owner to root
alter index by_v rename to n
alter view invoker set (security_invoker = false)
alter sequence s maxvalue 100000
alter function f security definer
alter type mood add value 'n'
alter schema closed rename to n
alter role keeper password 'n'
alter role current_user superuser
alter role keeper set lock_timeout = 1
alter role current_user set session_replication_role = replica
alter database postgres set lock_timeout = 1
alter default privileges for role keeper grant select on tables to public
comment on column t.v is 'n'
comment on function f is 'n'
comment on schema closed is 'n'
comment on type mood is 'n'
drop table t cascade
drop view definer
drop index by_v
drop sequence s
drop function f
drop type if exists mood
drop schema closed cascade
drop role outsider
reassign owned by keeper to current_user
grant select on t to outsider; select has_table_privilege('outsider', 't', 'select')
revoke select on t from regranted; select has_table_privilege('regranted', 't', 'select')
grant select (k) on t to outsider
revoke delete on t from regranted; select has_table_privilege('regranted', 't', 'delete')
grant keeper to outsider
set local role granted
select set_config('role', 'keeper', true)
set local session_replication_role = replica
select count(rolpassword) from pg_authid
select count(passwd) from pg_shadow
select rolpassword from pg_roles where rolname = 'keeper'
select table_name, column_name from information_schema.columns where table_schema = 'public' order by 1, 2
select grantor, grantee, privilege_type, is_grantable from information_schema.table_privileges where table_name = 't' order by 1, 2, 3
show is_superuser
