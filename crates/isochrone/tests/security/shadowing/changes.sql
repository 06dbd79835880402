-- The owner changes what definitions use. Each line is a transaction that is rolled back.
drop view shown; alter table config rename to was; create table config (v text); select with_path(), invoker()
alter table journal rename to was; create table journal (v text); select writes('x'); table journal
alter table config rename v to w; alter table config add v text; select invoker()
alter table journal add x text; select writes('x')
drop view shown; alter table config set schema home; select invoker()
alter function with_path reset all; create temp table config (v text); select with_path()
alter sequence counter rename to was; create sequence counter; select names()
create function a() returns int stable return (select count(*) from config); create function b() returns int immutable return a(); alter function a rename to c; select b()
drop table journal
alter table journal drop v
alter table journal alter v type varchar
drop table journal cascade; select proname from pg_proc where proname in ('writes', 'logs', 'invoker')
drop table config cascade; select count(*) from pg_policy; select proname from pg_proc where proname in ('casts', 'invoker')
create function a() returns int return 1; create function b() returns int return a(); drop function a
create function a() returns int return 1; create function b() returns int return a(); drop function a, b
create function a() returns int return 1; create view v as select a(); create function b() returns int return (table v); drop function a cascade; select b()
create table t (a int, b int check (b > 0)); create procedure p() begin atomic insert into t (a) values (1); end; alter table t drop b; call p(); table t
create table t (k int, n int); create unique index on t (label(k)); create procedure p() begin atomic insert into t values (1, 1) on conflict (label(k)) do update set n = t.n + 1; end; alter table t rename to u; set search_path = ''; call public.p(); call public.p(); table public.u
create domain d as int; create trigger t before insert on journal for each row when (1::d = 1) execute function fired(); drop domain d
create domain d as int; create trigger t before insert on journal for each row when (1::d = 1) execute function fired(); drop domain d cascade; insert into journal values ('x') returning v
create domain d as int; create function f(a int default 1::d) returns int language sql as 'select a'; drop domain d
create sequence s; create domain d as int default nextval('s'); drop sequence s
create sequence s; create table t (a int check (nextval('s') < 0)); drop sequence s cascade; insert into t default values returning a
create table t (k int default 1::home.near); alter schema home rename to away; create schema home; create domain home.near as int check (false); insert into t default values returning k
create type e as enum ('open', 'x'); create table t (e e default 'x', v text default 'open'); alter type e rename value 'open' to 'shut'; select enum_range(null::e)
set datestyle = dmy; create function f() returns date return '01/02/2003'::date; set datestyle = mdy; select f()
create schema s; create table s.t as select 1 as k; grant select on s.t to caller; create function f() returns int return (table s.t); set role caller; select f()
create table t (k int); create function f() returns int return (table t); set role caller; select f()
create temp table t as select 1 as k; create function f() returns int return (table t); select f()
create function f() returns text set search_path = public language sql as 'SELECT v FROM config'; create temp table config as select 'temporary' as v; select f()
create function f() returns int return (select k from missing)
create procedure p() begin atomic end; call p()
select prosrc, prosqlbody is null, proconfig from pg_proc where proname = 'invoker'
select distinct refobjid::regclass from pg_depend where objid = 'logs'::regproc and refclassid = 'pg_class'::regclass order by 1
alter table journal rename to was; set search_path = ''; do $$ declare p oid; begin for p in select oid from pg_proc where prosqlbody is not null and pronamespace = 'public'::regnamespace and proname <> 'casts' loop execute pg_get_functiondef(p); end loop; end $$; select public.writes('x'), public.names(), public.definer()
create function f() returns config return (select c from config c); create view v as select to_jsonb(c) from config c; alter table config add n int default 2; select f(), * from v
create function label(int) returns text language sql as $$ select 'later' $$; do $$ begin execute pg_get_functiondef('invoker'::regproc); execute 'create view again as ' || pg_get_viewdef('shown'); execute replace(pg_get_triggerdef(oid), 'CREATE', 'CREATE OR REPLACE') from pg_trigger where tgname = 'fired'; end $$; select invoker(), label from again; insert into filled (k) values (1) returning v
create function g(a int8, variadic b int8[]) returns int return 1; create function h(a int8, b int8) returns int return 1; create function f() returns int return g(h(b => 1, a => 2::amount), 2, 3) + h(b => 1, a => 2); create function g(int8, int, int) returns int return 5; create function h(a int, b int) returns int return 5; do $$ begin execute pg_get_functiondef('f'::regproc); end $$; select f()
create table t (v text default public.span(1, 2)::text); create function span(int, int, int default 0) returns text return 'later'; insert into t default values returning v
set search_path = early, public; create table t (a bool default nextval($$counter$$) > 4, b bool default nextval(E'counter') > 4); create sequence counter; insert into t default values returning *
create table home.t (r regclass default 'config', y regtype default 'config'); create procedure p() begin atomic insert into home.t default values; end; create temp table config (); create table home.config (); call p(); insert into home.t default values; table home.t
create sequence s; create table t (a int default nextval('s'::text)); drop sequence s; create sequence s start 7; insert into t default values returning a
