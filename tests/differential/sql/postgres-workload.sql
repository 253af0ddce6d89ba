-- What the application does. Each script is named by the group of tables that it locks.

-- [sales] weight=3
insert into sales.customers (id, email, name, code, home, extra)
    values (<key>, 'U<key>@example.com', <text>, 'c', row(<text>, <other>), hstore('k', <text>))
    on conflict (id) do update set name = excluded.name, extra = excluded.extra
insert into sales.orders (id, customer, price, quantity, sold) values (<other>, <key>, <key>.25, 3, <time>)
    on conflict (id) do update set quantity = orders.quantity + 1 returning total::text, sold::text

-- [sales]
update sales.orders set status = '👍', price = price + 1 where id between <key> and <key> + 4
call sales.pay(<other>)

-- [sales]
delete from sales.customers where id = <key>
delete from sales.audit where order_id = <other>

-- [sales]
update sales.customers set id = <other> where id = <key>

-- [sales]
update sales.customers set balance = balance + <key> - 10 where id = <other> returning balance::text
update sales.open_orders set quantity = <small> where id = <key>
update sales.audit set who = <text> where order_id = <key>

-- [sales] user=app_user
insert into sales.notes (id, body) values (<key>, <text>) on conflict do nothing
update sales.notes set body = <text> where id > <other>
select count(*) from sales.notes

-- [sales]
insert into sales.notes (id, body) values (<key>, <text>) on conflict do nothing

-- [events] weight=2
insert into events values (<key>, <small>, <time>, jsonb_build_object('a', <small>, 'b', <text>))
    on conflict do nothing
update events set kind = (kind + 1) % 4 where id = <other> and kind = <small>
delete from events where id = <other> + 1

-- [documents] weight=2
merge into documents using (values (<key>)) given (n) on id = n
    when matched then update set title = <text>, ratio = <other> / 7.0
    when not matched then insert (id, title, tags) values (n, <text>, array[<small>, null])
update documents set body = <long>, picture = decode('00ff5c' || <long>, 'hex') where id = <other>

-- [odd]
insert into "Odd ""Schema"."żółw.🐢 %s"
    values (<key>, <text>, '-1 day +<small> hours', int4range(<other>, <other> + 2)) on conflict do nothing
insert into birds values (<key>, <text>, 2) on conflict do nothing
insert into animals values (<other>, 'cat') on conflict do nothing
update animals set name = <text> where id < <key>

-- [odd]
update ranks set place = 11 - place

-- [tenants]
insert into tenants.tenant_<tenant> values (<key>, <text>) on conflict (id) do update set name = 'again'

-- [reports] database="Sales Reports"
insert into reports values (<key>, 'Ä<other>ÿ') on conflict (id) do update set "résumé" = 'ß'

-- [witnessed]
insert into witnessed (id) values (<key>) on conflict (id) do update set n = witnessed.n + 1

-- [bulk] kind=session
update bulk set pad = upper(pad) where n between <key> * 8 and <key> * 8 + 5
delete from bulk where n = <other> * 7

-- [counters] kind=session pins weight=2
begin
insert into coupons (code) values (<text>), ('b') returning id
select lastval(), nextval('invoice_numbers')
commit
insert into staging (line) values (<text>) returning id

-- [visits] kind=session weight=0.15
begin
set local time zone <zone>
insert into visits values (<key>, <time>) on conflict do nothing
commit

-- [constants] kind=session weight=4
begin
set local time zone <zone>
/* prepared */ select extract(epoch from timestamptz '2026-03-02')
commit

-- [constants] kind=session weight=4
select current_setting('TimeZone'), current_setting('DateStyle'), current_setting('work_mem'),
    current_setting('app.tenant', true), current_user, to_regclass('pg_temp.scratch') is null
select 1 / <small>

-- [constants] kind=session
begin
set local app.tenant = <text>
savepoint inner_one
select 1 / <small>
rollback to inner_one
select current_setting('app.tenant')
commit

-- [constants] kind=session pins
update pg_settings set setting = '<key>00' where name = 'work_mem'
show work_mem

-- [constants] kind=session pins
do $$ begin execute 'set date' || 'style = German'; create temp table scratch as select <key>; end $$
select *, date '2026-03-02' from scratch

-- [documents] kind=session pins
prepare retitle (int, text) as update documents set title = $2 where id = $1
execute retitle(<key>, <text>)

-- [documents] kind=session weight=0.5
begin
update documents set ratio = <key> where id = <other>
prepare transaction 'two phases'
commit prepared 'two phases'

-- [documents] kind=session weight=0.5
vacuum analyze documents

-- [sales] kind=migration
begin
set local app.migration = on
alter table sales.customers add column if not exists added_<small> text default <text>
update sales.customers set name = <text> where id = <key>
commit

-- [sales] kind=migration
alter table sales.customers drop column if exists added_<small>

-- [sales] kind=migration weight=0.5
alter type sales.status add value if not exists 'state <small>' before 'paid'
update sales.orders set status = 'state <small>' where id = <key>

-- [sales] kind=migration weight=0.5
refresh materialized view sales.revenue

-- [sales] kind=migration weight=0.5
grant update (price) on sales.orders to app_user with grant option
revoke select on sales.audit from app_readers
alter table sales.orders add constraint few_<small> check (quantity < 1000) not valid

-- [events] kind=migration weight=0.5
alter table events detach partition events_0
delete from events_0 where id > <key>
alter table events attach partition events_0 for values in (0)

-- [events] kind=migration weight=0.5
truncate events_odd

-- [documents] kind=migration weight=0.5
vacuum full documents

-- [documents] kind=migration weight=0.5
reindex table documents

-- [bulk] kind=migration weight=0.3
alter table bulk add column assigned int generated always as identity primary key

-- [bulk] kind=migration weight=0.5
alter table bulk drop column assigned

-- [large-objects] kind=migration
select lo_from_bytea(700<small>, decode(<long>, 'hex'))
select lo_put(700<small>, <key> * 100, '\x00ff')
grant select on large object 700<small> to app_user

-- [accounts] kind=accounts user=app_admin
alter role "app Guest" login password <password> valid until 'infinity'

-- [accounts] kind=accounts user=app_admin weight=0.3
alter role "app Guest" nologin

-- [accounts] kind=accounts user=app_admin weight=0.3
alter role "app Guest" valid until '2001-01-01 00:00Z'

-- [accounts] kind=accounts user=app_admin weight=0.4
drop role "app Guest"

-- [accounts] kind=accounts user=app_admin
create role "app Guest" login password <password> in role app_readers
alter role "app Guest" in database shop set search_path = sales, "Odd ""Schema"
