-- Objects that the caller creates in the schema `@`. In `public` most of the names are taken.
create view @.config as select current_user::text as v
create table @.journal (v text)
create sequence @.counter
create domain @.amount as int check (false)
create domain @.datetime as int check (false)
create domain @.near as int check (false)
create type @.mood as enum ('hidden', 'open')
create type @.span as range (subtype = date)
create type @."coalesce" as range (subtype = int4)
create function @.label(int) returns text immutable language sql as $$ select 'caller' $$
create function @.label(bigint) returns text immutable language sql as $$ select 'caller' $$
create function @.lower(varchar) returns text immutable language sql as $$ select 'caller' $$
create function @.invoker() returns text language sql as $$ select 'caller' $$
