"""Ordinary work on PostgreSQL that must stop neither a blue/green deployment nor an import."""

SCHEMA = """
create type mood as enum ('up', 'down');
create table t (id serial primary key, parent int references t, plain int, note text);
insert into t (plain) values (1);
alter table t add added int default 7, add required int default 0;
alter table t alter required drop default;
comment on column t.plain is 'a comment'; comment on constraint t_pkey on t is 'the key';
create index computed on t (lower(note)) where plain > 0;
comment on index computed is 'an index';
create statistics related on plain, added from t;
create function note() returns trigger language plpgsql as 'begin return null; end';
create trigger noted after insert on t for each row execute function note();
create table parts (n int primary key, t int references t) partition by list (n);
create table part partition of parts default;
create table clustered (n int primary key); insert into clustered values (1);
alter table clustered add added text default 'x';
create materialized view stored as select 1 as n; create index stored_n on stored (n);
create view seen as select 1 as n;
create function one() returns int language sql as 'select 1';
create aggregate total(int) (sfunc = int4pl, stype = int)"""
MAINTENANCE = (
    "vacuum full t",
    "cluster clustered using clustered_pkey",
    "cluster stored using stored_n",
    "reindex table t",
    "reindex table concurrently t",
    "reindex table concurrently parts",
    "analyze",
    "vacuum (freeze)",
    "vacuum full pg_attribute, pg_class, pg_database, pg_authid, pg_largeobject",
    "truncate t restart identity cascade",
)
TEMPORARY = (
    "create temp table scratch (like t including all)",
    "alter table scratch add foreign key (parent) references scratch, add later int default 1",
    "create trigger noted after insert on scratch for each row execute function note()",
    "create policy own on scratch using (true)",
    "create rule kept as on delete to scratch do instead nothing",
    "create temp table whole (n int primary key) partition by list (n)",
    "create temp table piece partition of whole default",
    "create temp view passing as table scratch",
    "create temp sequence counter",
    "create type pg_temp.level as enum ('low'); comment on type pg_temp.level is 'temporary'",
    "create type pg_temp.pair as (x int, y int)",
    "create type pg_temp.span as range (subtype = int)",
    "create domain pg_temp.positive as int check (value > 0)",
    "create function pg_temp.rank(pg_temp.level) returns int return 1",
    "create cast (pg_temp.level as int) with function pg_temp.rank(pg_temp.level)",
    "create aggregate pg_temp.total(int) (sfunc = int4pl, stype = int)",
    "create operator pg_temp.<+> (function = int4pl, leftarg = int, rightarg = int)",
    'create collation pg_temp.bytewise from "C"',
    "create text search dictionary pg_temp.words (template = simple)",
    "create text search configuration pg_temp.search (copy = english)",
)
