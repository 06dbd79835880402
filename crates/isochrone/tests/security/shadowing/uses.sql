-- One use of a definition a line.
select public.with_path(), public.altered()
select public.definer()
select public.invoker()
select public.casts(1)
select public.names()
select public.writes('x')
call public.logs(); table public.journal
select public.defaults()
table public.shown
table public.guarded
insert into public.filled (k) values (1) returning *
select public.fills()
copy public.copied (k, v) from stdin
select 1::public.checked
insert into later.moved values (1) returning k
