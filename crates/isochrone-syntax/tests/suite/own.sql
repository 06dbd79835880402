-- The statements and clauses that PostgreSQL's SQL lacks.

select * from t as of system time '-1s' where a;
select * from t x join u on a as of system time follower_read_timestamp() order by 1;
select (select 1 from t as of system time with_max_staleness('1s')) as of system time 1.0001;
select limit 1 as of system time '-1s';
select from t join u using (a) as of system time '-1s' join v on b as of system time '-1s', w;
select from t group by a as of system time '-1s' having b;
table t union table u order by 1 as of system time '-1s' limit 1;
begin as of system time now() - interval '1s', read only;
set transaction as of system time '-1s'::interval;
set isochrone.read_freshness = bounded('5s');
select 1_000, 2^-1;

alter table s.t split at values (1, 'a'), (2 + 2);
alter table t unsplit at values (1); alter table t unsplit all;
alter shard 7 transfer leader to 2;
alter range default configure zone using num_replicas = 5, gc.ttlseconds to default;
alter database d configure zone using constraints = '[+region=a]';
alter index i configure zone discard;
alter partition p of table t configure zone using num_replicas = 3;
alter database d survive region failure; alter database d survive zone failure;
set cluster setting a.b = 'c'; reset cluster setting a.b; show cluster setting a.b; show all cluster settings;
show zone configuration for partition p of index i; show partitions from table t; show shards from table t;
create table t (a int primary key) partition by list (a) (partition p values in (1, 2));
alter table t partition by list (a, b) (partition p values in ((1, 2), (3, 4)), partition q values in ((5, 6)));
alter index i partition by nothing;

backup into '/a'; backup into latest in '/a' with max_rate = 8, unencrypted;
restore database d from latest in '/a' as of system time '-1h' with (encryption_passphrase = 'it''s');
restore table s.t as u, v from '/a';
backup cluster into latest in '/a' with retention = '7 days', verify; restore cluster from '/a';
restore database d from '/a' with database = 'e', match_roles; show backups in '/a'; verify backups in '/a';
create schedule s for backup cluster into '/a' every '1h' full every '1d' starting 'today' with verify;
drop schedule if exists s; show schedules; purge dropped tables; purge dropped table s.t;
restore table t, u as v as of system time '-1h'; restore table t as of system time 1;
cancel job 12;

identify_system; read_changes '0/1' history;
create_replication_slot s temporary logical pgoutput (snapshot 'use', two_phase);
create_replication_slot s logical pgoutput noexport_snapshot; create_replication_slot s physical;
alter_replication_slot s (failover true); drop_replication_slot s wait;
start_replication slot s logical 1E5/16B3748 (proto_version '1', "include-xids" 'on');
start_replication slot s logical A/0; start_replication 0/1A timeline 1; base_backup;
create topic t; create topic if not exists "a.b" for table s.t with (partitions = 3, "retention.ms" = '-1');
alter topic t set (retention_ms = 1); alter topic t reset (retention_ms); alter topic t owner to ann;
create topic 'long.long.long.long.long.long.long.long.long.long.long.long.long.name';
alter topic 'long.long.long.long.long.long.long.long.long.long.long.long.long.name' reset (a.b);
drop topic 'long.long.long.long.long.long.long.long.long.long.long.long.long.name';
drop topic if exists t, "a.b" cascade; comment on topic t is 'c'; grant select, insert on topic t to ann;
grant usage on consumer group g, 'a.b' to ann; revoke all on transactional id 'pay-1' from ann;
alter consumer group g owner to ann; drop transactional id if exists 'pay-1', p;
grant select on consumer to ann;
