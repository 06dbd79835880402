-- SESSION: STATEMENT, in order. A session logs in at its first line, under its name without a trailing '.
root: create role board; create role team; create user ann in role team; create user bob; create user cy
root: create table notes (team name); insert into notes values ('board'), ('team')
root: create table mail (who name); insert into mail values ('ann'), ('anna'), ('bob'), ('root'), ('crew')
root: alter table notes enable row level security; alter table mail enable row level security
root: create policy own on notes using (pg_has_role(current_user, team, 'member'))
root: create policy own on mail using (who = current_user); grant all on notes, mail to public
root: create schema ann; create schema anna; grant usage on schema ann, anna to public
root: create function who() returns name language plpgsql as 'begin return current_user; end'
root: create table closed (k int)

-- A role is renamed, and another takes its name.
ann: prepare q as table mail; execute q; table notes; select current_schema, who()
root: alter role ann rename to anna
ann: execute q; table notes; select current_user, session_user, current_schema, who(), pg_get_userbyid(10)
ann: select 'ann'::regrole
ann: select has_table_privilege('ann', 'closed', 'select')
ann: set role ann
root: create user ann in role board connection limit 1
ann: execute q; table notes
ann: set role ann
ann: set session authorization ann
ann: discard all
ann: table mail
ann': select usename, query from pg_stat_activity where usename = 'anna'
ann': select pg_cancel_backend(pid) from pg_stat_activity where usename = 'anna'

-- The role that a session has set.
ann: set role team
root: alter role team rename to crew; create role team; grant team to anna
ann: table mail; show role
ann: begin; set role team; select current_user; rollback; select current_user
root: drop role crew
ann: table mail
ann: select session_user
ann: reset role; select current_user

-- A role is dropped, and a superuser takes its name.
bob: table mail
root: drop role bob
bob: table notes
bob: select 1
bob: select session_user
root: create user bob superuser
bob: table mail
bob: update notes set team = team returning team
bob: table closed
bob: set role bob
bob: select usename from pg_stat_activity where pid = pg_backend_pid()

-- Attributes and memberships.
cy: table notes
root: grant board to cy; grant select on closed to board
cy: table notes; table closed
root: alter role cy noinherit bypassrls
cy: select count(*) from mail
cy: table closed
root: alter role cy superuser nobypassrls
cy: table closed
root: alter role cy nosuperuser inherit
cy: select count(*) from mail

-- set_config takes effect from left to right, and not at all if its statement fails.
cy: select who(), current_user, set_config('role', 'board', true), who(), current_user, session_user
cy: select current_setting('role'), set_config('role', 'board', true), current_setting('role'), who()
cy: select case when k = 2 then set_config('role', 'board', true) end, who() from generate_series(1, 3) k
cy: select who(), current_user from set_config('role', 'board', true)
cy: select set_config('role', 'board', true), (select who())
root: create sequence ticket; grant usage on ticket to cy
cy: select has_sequence_privilege('ticket', 'usage'), set_config('role', 'board', true), has_sequence_privilege('ticket', 'usage')
cy: select set_config('role', 'board', true), nextval('ticket')
cy: select nextval('ticket'), set_config('role', 'board', true)
cy: select nextval(name) from (values ('ticket')) v (name)
root: drop sequence ticket
cy: select who() where set_config('role', 'board', true) = 'board'
cy: select length(set_config('role', 'board', false)) / 0
cy: select current_setting('role'); select current_user
cy: select current_setting(set_config('session_authorization', 'root', false))
cy: select current_setting('session_authorization')
cy: set role board; select set_config('role', null, false); select current_user

-- Schemas of the system.
root: revoke select on all tables in schema pg_catalog, information_schema from public
cy: select count(*) > 0 from pg_proc
cy: select count(*) > 0 from pg_roles
cy: select count(*) > 0 from information_schema.tables
root: grant select on all tables in schema information_schema to cy; grant select on pg_class to public
cy: select count(*) > 0 from information_schema.tables
root: revoke usage on schema information_schema from public
cy: select count(*) > 0 from information_schema.tables

-- Checks that the matrix does not reach.
cy: drop owned by board; table closed
cy: drop role if exists absent
root: grant board to cy with admin option; create schema hidden; create table hidden.t (k int)
cy: grant board to anna granted by root
cy: alter table if exists hidden.t owner to cy
root: create schema empty; create type mood as enum (); revoke all on type mood from public
cy: grant select on all tables in schema empty to cy
cy: select has_type_privilege('mood[]', 'usage')
root: create schema own authorization cy; create domain own.d as int
root: create function own.f() returns int return 1
cy: create domain own.m as mood
cy: create type own.c as (m mood[])
cy: create view own.v as select null::mood
cy: alter function own.f() stable
cy: drop function own.f
cy: drop domain own.d
root: create database d
root: revoke connect on database d from public
cy: select pg_database_size('d') >= 0
cy: alter database d refresh collation version
root: grant pg_monitor to cy
cy: select pg_database_size('d') >= 0, pg_has_role('pg_read_all_stats', 'usage')
root: do $$ begin execute format('alter database %I owner to cy', current_database()); end $$
cy: select pg_has_role('pg_database_owner', 'usage'), pg_has_role('anna', 'pg_database_owner', 'member')
root: create sequence s; create function next() returns bigint security definer return nextval('s')
cy: select next()
cy: select currval('s')
