-- The application's schema, and named scripts that the test runs. scripts.py has the file's format.

-- [accounts] user=app_admin database=postgres
create role app_owner login password 'first-password'
create role app_readers
create role app_user login password 'first-password' in role app_readers
create role "app Guest" login password 'first-password' connection limit 20
grant app_owner, app_user to app_admin
alter role app_user set work_mem = '5MB'
create database shop owner app_owner template template0 encoding 'UTF8' locale 'C.UTF-8'
alter database shop set default_statistics_target = 20
comment on database shop is 'it''s a "shop"'

-- [schema]
create extension citext
create extension hstore
create extension pg_trgm
create extension unaccent
create function witness() returns int immutable language plpgsql as $$ begin
    if starts_with(current_user, 'boreal_') then
    raise 'code of the application ran as %', current_user; end if; return 0; end $$
create schema sales
create schema "Odd ""Schema"
create schema tenants
grant usage on schema sales to app_readers
alter default privileges in schema sales grant select on tables to app_readers
alter default privileges revoke execute on functions from public
create table journal (id int primary key, revision int)
insert into journal values (0, 0)
create type sales.status as enum ('new', 'paid', '👍', '👎')
create type sales.address as (street text, zip int)
create collation bytewise (locale = 'POSIX')
create function smallest() returns int immutable language sql return 0
create function is_amount(numeric) returns boolean immutable language plpgsql
    as $$ begin return $1 >= smallest(); end $$
create function folded(text) returns text immutable language plpgsql set search_path = public
    as $$ begin return lower(unaccent($1)); end $$
create function day_of(timestamptz) returns date immutable language plpgsql
    as $$ begin return $1::date; end $$
create domain sales.amount as numeric(12,2) check (value < 1e9)
create table sales.customers (
    id int primary key, email citext unique, name text collate bytewise not null, code char(4),
    home sales.address, extra hstore, balance numeric(12,2) default 0 check (is_amount(balance)))
create index on sales.customers (folded(name))
create table sales.orders (
    id int primary key, customer int references sales.customers on delete cascade on update cascade,
    status sales.status not null default 'new', price sales.amount, quantity int not null,
    total numeric(16,2) generated always as (price * quantity) stored, sold timestamptz)
    with (fillfactor = 80)
create index on sales.orders (customer, sold desc) include (price) where status <> 'new'
create statistics sales.order_statistics on customer, status from sales.orders
create table sales.audit (order_id int, action text, who text)
create function sales.audit() returns trigger language plpgsql security definer as $$ begin
    insert into sales.audit values (coalesce(new.id, old.id), tg_op, session_user); return null; end $$
create trigger audit after insert or update or delete on sales.orders
    for each row execute function sales.audit()
create procedure sales.pay(int) begin atomic update sales.orders set status = 'paid' where id = $1; end
create view sales.open_orders with (security_barrier) as
    select id, customer, quantity, status from sales.orders where status = 'new' with check option
create materialized view sales.revenue as select customer, sum(total) from sales.orders group by 1
create unique index on sales.revenue (customer)
create table sales.notes (id int primary key, author text not null default current_user, body text)
alter table sales.notes enable row level security
create policy own on sales.notes to app_readers using (author = current_user)
grant insert, update (body), delete on sales.notes to app_user
comment on column sales.notes.body is E'two\nlines \\ 🐢'
create table events (id int, kind int, at timestamptz, payload jsonb, primary key (id, kind))
    partition by list (kind)
create table events_0 partition of events for values in (0)
create table events_1 (payload jsonb, at timestamptz, kind int not null, id int not null)
alter table events attach partition events_1 for values in (1)
create table events_rest partition of events default partition by hash (id)
create table events_even partition of events_rest for values with (modulus 2, remainder 0)
create table events_odd partition of events_rest for values with (modulus 2, remainder 1)
create index on events using gin (payload)
create index on events using brin (at)
create table documents (
    id int primary key, title text, body text, tags int[], picture bytea, ratio float8,
    words tsvector generated always as (to_tsvector('english', title)) stored)
create index on documents using gin (words)
create index on documents using gist (title gist_trgm_ops)
create index on documents using hash (title)
create table "Odd ""Schema"."żółw.🐢 %s" (
    "select" int primary key, "a b" text, "$1" interval, "it's" int4range, gone int,
    exclude using gist ("it's" with &&))
alter table "Odd ""Schema"."żółw.🐢 %s" drop column gone
create table animals (id int primary key, name text)
create table birds (wings int, primary key (id)) inherits (animals)
create table ranks (id int primary key, place int, unique (place) deferrable initially deferred)
create table visits (id int primary key, at timestamptz, day date generated always as (day_of(at)) stored)
create table coupons (id bigint generated always as identity primary key, code text)
create sequence invoice_numbers increment 5 start 1000
create unlogged table staging (id serial, line text)
create table bulk (n int not null, pad text)
create index on bulk (n)
create index on bulk ((n + witness()))
create index on sales.revenue ((customer + witness()))
create domain witnessed_number as int check (value >= witness())
create table witnessed (
    id int primary key check (id >= witness()), n int default witness(),
    numbers witnessed_number[] default '{1}', m int generated always as (id + witness()) stored)
create statistics witnessed_statistics on (n + witness()) from witnessed
create view witnessed_view as select id, witness() from witnessed
insert into witnessed (id) values (1)
create function state_of(text) returns int immutable language plpgsql
    as $$ begin return length($1) + public.witness(); end $$
create table tickets (state int)
create index on tickets (state) where state = state_of('open')
create type witnessed_holder as (n witnessed_number)
create index on tickets ((state + (populate_record(null::witnessed_holder, 'n=>1')).n))
insert into tickets (state) values (4), (5)
create table ddl_log (tag text primary key)
create function log_ddl() returns event_trigger language plpgsql security definer as $$ begin
    if current_setting('app.migration', true) = 'on' then
    insert into public.ddl_log values (tg_tag) on conflict do nothing; end if; end $$
insert into sales.customers (id, email, name, code)
    select n, 'User' || n || '@example.com', 'Zoë ' || n, 'ab' from generate_series(1, 40) n
insert into sales.orders (id, customer, price, quantity, sold)
    select n, n % 40 + 1, n / 3.0, n % 5, '2026-03-01 00:00Z'::timestamptz + n * interval '1 hour'
    from generate_series(1, 50) n
insert into documents (id, title) select n, 'the quick fox ' || n from generate_series(1, 30) n
insert into events select n, n % 4, '2026-03-01 00:00Z', '{"a": 1}' from generate_series(1, 30) n
insert into ranks select n, n from generate_series(1, 10) n
insert into bulk select n, repeat(md5(n::text), 59) from generate_series(1, <megabytes> * 512) n
select lo_from_bytea(7000, convert_to(repeat('large', 3000), 'UTF8'))

-- [tenant]
create table tenants.tenant_<number> (id int primary key, name text)
insert into tenants.tenant_<number> values (1, 'tenant <number>')

-- [privileged] user=app_admin
create schema granted
grant usage, create on schema granted to app_owner
set role app_owner
create function granted.digits(text) returns boolean immutable return $1 ~ '^[0-9]+$'
create function granted.is_zip(text) returns boolean immutable language plpgsql
    as $$ begin return granted.digits($1); end $$
create domain granted.zip as text check (granted.is_zip(value))
create table granted.addresses (
    id int primary key, zip granted.zip, known int generated always as (granted.is_zip('1')::int) stored)
insert into granted.addresses select n, n % 3 from generate_series(1, 20) n
analyze granted.addresses
reset role
create event trigger log_ddl on ddl_command_end execute function log_ddl()

-- [second-database] user=app_admin database=postgres
create database "Sales Reports" owner app_owner template template0 encoding 'LATIN1' locale 'C'
revoke connect on database "Sales Reports" from public

-- [second-schema] database="Sales Reports"
create table reports (id int primary key, "résumé" text)
insert into reports values (1, 'déjà vu')

-- [drop-second-database] user=app_admin database=postgres
drop database "Sales Reports" with (force)

-- [use-counters]
with used as (insert into coupons (code) values ('last') returning id) select id from used
delete from coupons where code = 'last'
select nextval('invoice_numbers')

-- [replica-identities]
do $$ declare name text; begin
    for name in select oid::regclass from pg_class c where relkind in ('r', 'p') and relreplident = 'd'
    and relowner = 'app_owner'::regrole
    and not exists (select from pg_index where indrelid = c.oid and indisprimary)
    loop execute format('alter table %s replica identity full', name); end loop; end $$

-- [empty-unlogged]
truncate staging

-- [log-unlogged]
alter table staging set logged

-- [drop-large-objects]
select count(lo_unlink(oid)) from pg_largeobject_metadata

-- [recompute-visits]
update visits set at = at

-- [refresh-views]
refresh materialized view sales.revenue

-- [reset-passwords] user=app_admin database=postgres
do $$ declare name text; begin for name in select rolname from pg_roles where rolname like 'app%'
    loop execute format('alter role %I password %L', name, 'first-password'); end loop; end $$

-- [queries]
set enable_seqscan = off
select id from documents where words @@ to_tsquery('english', 'fox | turtles') order by 1
select id from documents where title like '%uick%' order by 1
select id from documents where title = 'Banana' order by 1
select id, kind from events where payload @> '{"a": 1}' order by 1, 2
select id, kind from events where at > '2026-03-02 00:00Z' order by 1, 2
select id from sales.customers where folded(name) like 'zo%' or email = 'USER7@example.com' order by 1
select name, upper(name) from sales.customers order by 1
select title, upper(title) from documents order by 1
select status from sales.orders group by 1 order by 1
select * from sales.open_orders order by 1
select oid, md5(lo_get(oid)) from pg_largeobject_metadata order by 1

-- [queries-of-user] user=app_user
select * from sales.notes order by 1
select count(*) from documents
show work_mem
show default_statistics_target

-- [drop-objects] user=app_admin
drop event trigger log_ddl
drop owned by app_owner cascade

-- [drop-accounts] user=app_admin database=postgres
drop database shop with (force)
drop role if exists app_owner, app_readers, app_user, "app Guest"
