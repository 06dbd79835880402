-- Statements that PostgreSQL 15 parses. Together they cover its grammar; their names need not exist.

-- Expressions.
select 1, -1.5e3, .5, 'it''s', e'\n\x41', u&'d!0061' uescape '!', $a$ $$ $a$, b'01', x'ff', n'a', null, true, $1;
select a, "A b", t.a, s.t.*, (a).b[1][2:][:3].c, (f(a)).*, $1[1], (select a)[1], u&"\0061";
select a as from, b c, d "E", 1 and, 2 name;
select -a ^ 2 * (b + c) % 3 || d, @ a, a operator(pg_catalog.+) b, operator(s.-) a, (-1)::int, - - a;
select not a and (b or c), a is not null, a isnull, a is not unknown, a is true, a is not distinct from b;
select a not between symmetric 1 and 2, a not like b escape c, a ilike b, a similar to b;
select a in (1, 2), (a, b) not in (select 1, 2), a = any (b), a < all (select 1), a not like some (b);
select a at time zone 'utc', a collate "C", collation for (a), (a, b) overlaps (c, d);
select a is not nfc normalized, normalize(a, nfkd), a is document;
select case a when 1 then 2 else 3 end, case when a then b when c then d end;
select array[[1], [2]], array[]::int[], array(select 1), exists (select), row(), row(a), (a, b);
select cast(a as double precision), a::numeric(3, -1), a::character varying(3)[2][], a::int array[3];
select a::timestamp(3) with time zone, a::time without time zone, a::interval day to second(2), a::s.t('a', b);
select a::bit, a::bit varying(2), a::national char, a::float(10), a::"char", a::dec, a::boolean;
select date '2000-01-01', interval '1' year, interval(2) '1', char(2) 'a', s.t 'a', time with time zone '1:00';
select f(), s.f(a, b => 1, c := 2), f(variadic a), count(*), f(distinct a order by b desc), left(a, 1);
select f(1) within group (order by a) filter (where b), f() over w, f() over ();
select f() over (w partition by a order by b rows between 1 preceding and unbounded following exclude ties);
select f() over (range current row), f() over (groups unbounded preceding exclude current row);
select coalesce(a, b), nullif(a, b), greatest(a), least(a, b), grouping(a), treat(a as int);
select extract(year from a), position(a in b), overlay(a placing b from 1 for 2), trim(leading a from b), trim(a);
select substring(a from 1 for 2), substring(a for 2), substring(a similar b escape c), substring(a, 1);
select current_date, current_time(1), localtimestamp, current_user, user, current_catalog, current_schema;
select xmlelement(name a, xmlattributes(b as c)), xmlparse(document a), xmlexists(a passing b);

-- Queries.
select; select all from t; table only t; values (1, 2), (3, default) order by 1;
select distinct a from t where b group by c having d window w as (order by e), v as (w);
select distinct on (a) * from t order by a using <, b desc nulls last limit all offset 1;
select from t group by distinct (), (a, b), rollup (a, (b, c)), cube (a), grouping sets (a, (), cube (b));
select from t order by a offset 1 rows fetch next 2 rows with ties; select fetch first row only;
select from t for no key update of t, u nowait for key share skip locked limit 1; select for read only;
select a into temp table u from t; select into unlogged u;
(select 1 limit 1) union all select 2 intersect (select 3 except distinct select 4) order by 1;
with a (b) as materialized (select 1), c as not materialized (delete from t returning *) table a;
with recursive a as (select 1) search depth first by b, c set d cycle b set e to 1 default 0 using f select;
select from d.s.t * as a (b, c), only (u), v x tablesample system (1) repeatable (2), lateral (select) y;
select from a join b on c left outer join d using (e) as f natural full join g cross join h;
select from (a right join (b join c on true) on true) x, a join b join c on d on e;
select from f(1) with ordinality a (b), g() as (a int, b text collate "C"), current_date, cast(1 as int) x;
select from lateral rows from (f(), g() as (a int)) with ordinality x;
select from xmltable('a' passing b columns c int) x;

-- Changes of rows.
insert into t default values; insert into t (select 1) on conflict do nothing;
insert into t as x (a, b[1].c) overriding user value values (1, default) returning *, a b;
insert into t table u on conflict (a, (b + 1) collate "C" c) where d do update set a = 1 where e;
with a as (select) insert into t select on conflict on constraint c do nothing;
update only t x set a[1] = default, (b, c) = (select 1, 2), (d) = row(1) from u where e returning x.*;
update t set a = 1 where current of c; delete from t as x using u, v where a returning 1;
merge into t x using u on a when matched and b then update set a = 1 when matched then delete;
merge into t using (select) u on a when not matched then insert (a) overriding system value values (1);
merge into t using u on a when not matched and b then do nothing when not matched then insert default values;
call s.p(1, a => 2);

-- Transactions and settings.
begin; begin work isolation level repeatable read, read only not deferrable;
start transaction isolation level read uncommitted read write, deferrable;
commit and chain; end transaction; rollback work and no chain; abort;
savepoint a; release savepoint a; release savepoint; rollback transaction to savepoint a; rollback to savepoint;
prepare transaction 'a'; commit prepared 'a'; rollback prepared 'a';
set local transaction isolation level serializable; set transaction snapshot '1-2';
set session characteristics as transaction isolation level read committed;
set constraints all deferred; set constraints s.a, b immediate;
set a = 1; set local a.b.c.d to on, -1.5, 'x', "Y"; set session a to default; set a from current;
set local = 1; set session.a = 1; set role.a = 1; set transaction to a; set constraints = 1;
set time zone 'utc'; set time zone -8; set time zone local; set time zone interval '-08:00' hour to minute;
set time zone interval(0) '1 hour'; set schema 'a'; set names 'utf8'; set names; set xml option document;
set role none; set local session authorization 'a'; set session authorization default;
reset all; reset a.b; reset time zone; reset session authorization; reset transaction isolation level;
show all; show a.b.c.d; show time zone; show transaction isolation level; show cluster;
alter system set a = 1; alter system reset all;

-- Other statements of a session.
prepare p (int, text[]) as select $1; prepare transaction as delete from t; execute p; execute p (1, a || 'b');
deallocate p; deallocate prepare all; deallocate prepare; discard all; discard temporary; discard plans;
declare c cursor for select; declare c binary insensitive no scroll cursor with hold for values (1);
fetch c; fetch next; fetch last from c; fetch absolute -1 in c; fetch relative +2 c; fetch -3 c;
move forward all in c; move backward all c; move backward 2 from c; close c; close all;
listen a; unlisten a; unlisten *; notify a; notify a, 'b';
explain (select 1); explain analyze verbose update t set a = 1; explain (costs off, format json) execute p (1);
explain declare c cursor for select; explain create table t as select; explain refresh materialized view v;
copy t from stdin; copy binary s.t (a, b) to stdout; copy (select 1) to stdout with (format csv, header);
copy t from stdin using delimiters ',' with null as '' csv header quote '"' force not null a, b where a > 1;
copy t to stdout (force_quote *, force_null (a, "B"), freeze 1); copy t to '/a'; copy t from program 'a';
vacuum; vacuum full freeze verbose analyze t (a), u; vacuum (parallel 2, analyze false) t; analyse verbose t;
lock t; lock table only t, u in share row exclusive mode nowait;
do 'begin end'; do language plpgsql $$ begin end $$; checkpoint; load 'a';
cluster; cluster verbose t using i; cluster i on t; cluster (verbose) t;

-- Tables, indexes, sequences and views.
create table t (); create unlogged table if not exists s.t (like u including all excluding indexes);
create temp table t (a int not null default 1 + 1 constraint c check (a > 0) no inherit) on commit drop;
create table t (a text compression pglz collate "C" null unique nulls not distinct deferrable initially deferred);
create table t (a int generated by default as identity (start 2 cycle), b int generated always as (a) stored);
create table t (a int references u (b) match full on delete set null (a) on update cascade not deferrable);
create table t (primary key (a) include (b) with (fillfactor = 9) using index tablespace s, unique (a, b));
create table t (constraint c foreign key (a) references u on delete no action on update set default);
create table t (exclude using gist (a with =, (b + 1) with operator(s.&&)) where (c));
create table t (a int) inherits (u, v) using heap with (toast.a = 'b', c) tablespace s;
create table t (a int) partition by range (a, (a + 1) collate "C" c); create table t of u (a with options not null);
create table t partition of u for values from (minvalue) to (1); create table t partition of u default;
create table t partition of u (a default 1) for values with (modulus 2, remainder 1) partition by list (a);
create table t (a, b) as select 1, 2 with no data; create temp table t on commit delete rows as execute p (1);
alter table if exists only t add column if not exists a int, drop if exists b cascade, add check (a) not valid;
alter table t alter a set data type text collate "C" using a::text, alter b set default 1, alter c drop not null;
alter table t alter a add generated always as identity, alter a set generated by default restart set cache 2;
alter table t alter a drop identity if exists, alter a drop expression, alter a set statistics -1;
alter table t alter a set storage plain, alter a set compression default, alter a set (n_distinct = 1);
alter table t add constraint c unique using index i, alter constraint c deferrable, validate constraint c;
alter table t drop constraint if exists c restrict, enable replica trigger g, disable trigger all, enable rule r;
alter table t enable row level security, no force row level security, replica identity using index i;
alter table t set logged, reset (a), cluster on i, set without cluster, set without oids, owner to current_user;
alter table t set tablespace s, set access method m, no inherit u, inherit v, of w, not of;
alter table t attach partition u for values in (1, null); alter table t detach partition u concurrently;
alter table t rename to u; alter table t rename a to b; alter table t rename constraint a to b;
alter table t set schema s; alter table all in tablespace a set tablespace b;
create index on t (a); create index on only t using gin (f(a) c (d = 1), (a + 1) desc nulls last);
create unique index concurrently if not exists i on t (a) include (b) nulls not distinct with (c = 1) where d;
alter index i alter 1 set statistics 5; alter index i attach partition j; alter index i depends on extension e;
reindex (verbose) table concurrently t; reindex schema s; truncate only t, u restart identity cascade;
create sequence if not exists s as smallint increment by -1 no minvalue maxvalue 9 no cycle owned by t.a;
alter sequence s restart with 1 owned by none;
create or replace temp view v (a) with (security_barrier) as select 1 with local check option;
create recursive view v (a) as select 1; alter view v alter a drop default;
create materialized view if not exists v as table t with data; refresh materialized view concurrently v;

-- Types, routines and triggers.
create type t as enum (); create type t as enum ('a', 'b'); create type t as (a int, b text collate "C");
create type t as range (subtype = int, subtype_diff = s.f); create type t; create type t (input = a, output = b);
alter type t add value if not exists 'a' before 'b'; alter type t rename value 'a' to 'b';
alter type t add attribute a int, drop attribute if exists b, alter attribute c type text cascade;
alter type t rename attribute a to b; create domain d as text collate "C" default 'a' not null check (value > '');
alter domain d set default 1; alter domain d drop not null; alter domain d add constraint c check (true) not valid;
alter domain d drop constraint if exists c; alter domain d validate constraint c;
create function f(int, out a text, b inout t.a%type default 1, variadic c int[] = '{}') language sql as 'a';
create or replace function f() returns setof t stable strict security definer parallel safe cost 1 rows 2 as 'a';
create function f() returns table (a int) not leakproof called on null input set a = 1 set b from current as 'a';
create function f(double precision) returns int return $1 + 1;
create procedure p() begin atomic insert into t values (1); select 1; end;
alter function f(int) immutable reset all; alter routine f rename to g; alter procedure p() owner to a;
create trigger g before insert or update of a, b on t for each row when (new.a) execute function f(1, 'a', b);
create or replace trigger g after delete on t referencing old table as o execute procedure f();
create constraint trigger g after update on t from u initially deferred for each row execute function f();
alter trigger g on t rename to h;

-- Roles and privileges.
create role a with login nosuperuser connection limit -1 password 'b' valid until 'c' in role d admin e;
create user a; alter role a password null; alter user a rename to b; alter group a add user b, c;
alter role all in database d set a to 1; alter role current_user reset all; drop role if exists a, b;
grant select (a), update on table t, u to a, public with grant option granted by current_user;
grant all privileges on all sequences in schema s to a; grant execute on function f(int), g to a;
revoke grant option for usage on schema s from a cascade; grant usage on language l to a;
grant a, b to c with admin option; revoke admin option for a from b;
alter default privileges for role a in schema s grant select on tables to b;
reassign owned by a to b; drop owned by a, session_user cascade;
create policy p on t as restrictive for update to a using (b) with check (c); alter policy p on t using (a);

-- Other objects.
create schema if not exists s; create schema authorization a create table t () create view v as select;
create database d with owner = a template default connection limit 1; drop database if exists d with (force);
alter database d set time zone 'utc'; alter database d is_template true; alter database d refresh collation version;
create extension if not exists e with schema s version '1' cascade; alter extension e update;
create publication p for table only t (a) where (b), u, tables in schema current_schema with (publish = 'insert');
create publication p for all tables; alter publication p drop table t; alter publication p set (a = 1);
create subscription s connection 'a' publication p, q with (enabled = false, slot_name = none, binary);
alter subscription s connection 'a'; alter subscription s set publication p with (refresh = false);
alter subscription s refresh publication; alter subscription s disable; alter subscription s set (a = 1);
alter subscription s skip (lsn = '0/1'); alter subscription s rename to t; drop subscription if exists s;
drop table if exists t, s.u cascade; drop index concurrently i; drop function f(), g; drop trigger g on t;
drop type t; drop materialized view v; drop schema s; drop policy if exists p on t;
comment on column s.t.a is 'b'; comment on constraint c on domain d is null; comment on function f(int) is '';
create aggregate a (int) (sfunc = f, stype = int); create operator === (function = f, leftarg = int);
create rule r as on insert to t do instead (select 1; select 2); create cast (a as b) with inout;
create collation c from "C"; create statistics s on a, b from t; create server s foreign data wrapper w;
alter collation c refresh version;
alter text search configuration s.c add mapping for word, int, float with a, s.b;
alter text search configuration c alter mapping for word with a;
alter text search configuration c alter mapping replace a with b;
alter text search configuration c alter mapping for url replace a with b;
alter text search configuration c drop mapping if exists for word, url;
create text search configuration c (copy = simple); create event trigger g on a execute function f();
import foreign schema s from server v into t; security label on table t is 'a'; drop operator + (int, none);
create or replace aggregate s.a (*) (sfunc = s.f, stype = int[], initcond = -1, finalfunc_extra, sortop = <);
create aggregate a (basetype = 'any', parallel = safe); create aggregate a (x int order by variadic b) (c = true);
alter aggregate a (*) owner to b; drop aggregate if exists a (int), b (order by c); alter statistics s rename to t;
create operator s.!=- (rightarg = setof a, commutator = operator(s.+)); alter operator + (a, b) set (join = none);
create cast (a as b[]) with function f(a) as implicit; create cast (a as b) without function as assignment;
drop cast if exists (a as b) cascade; comment on cast (a as b) is 'c'; comment on operator s.- (none, a) is null;
create statistics if not exists s (mcv) on (a + 1), f(b) from t; alter statistics if exists s set statistics -1;
alter large object 1 owner to a; grant select on large object 1, 2 to a; comment on large object 1 is 'a';
alter subscription s owner to r;

-- Forms of utility commands that need PostgreSQL 18.
reindex database; reindex (verbose) system; vacuum only t, u *; analyze only t (a); cluster (verbose);
copy t from stdin csv force null * force not null *; copy t from stdin (default 'a', log_verbosity default);
