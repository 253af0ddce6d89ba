-- What the application does. Each script is named by the group of tables that it locks.

-- [sales] weight=3
insert into customers (id, email, name, code) values (<key>, 'U<key>@example.com', <text>, 'ç')
    on duplicate key update name = <text>, secret = secret + 1
insert into orders (id, customer, price, quantity, sold) values (<other>, <key>, <key>.25, 3, <time>)
    on duplicate key update quantity = quantity + 1
select total, concat(sold) from orders where id = <other>

-- [sales]
update orders set status = '👎', price = price + 1 where id between <key> and <key> + 4
call pay(<other>)

-- [sales]
delete from customers where id = <key>
delete from audit where order_id = <other>

-- [sales]
update customers set id = <other> where id = <key>

-- [sales]
update customers set balance = balance + <key> - 10 where id = <other>
update open_orders set quantity = <small> where id = <key>
update audit set who = <text> where order_id = <key>

-- [sales] user=app_user
insert ignore into notes (id, body) values (<key>, <text>)
update notes set body = <text> where id > <other>
select count(*) from own_notes

-- [baskets] kind=cascades weight=2
insert ignore into baskets values (<key>), (<other>)
insert ignore into items values (<key>, <key>), (<key> + 1000, <key>), (<other>, <other>)
insert into stickers values (<key>), (<key>), (<other>)
delete baskets, items from baskets straight_join items on basket = baskets.id where baskets.id = <key>

-- [baskets] kind=cascades
insert ignore into baskets values (<key>)
insert ignore into items values (<key>, <key>)
insert into archived values (<key>)

-- [baskets] kind=cascades
insert ignore into baskets values (<key>)
insert ignore into items values (<key>, <key>)
update baskets set id = id + 1000 where id = <key>

-- [shelves] kind=cascades weight=2
update shelves set n = n + 1 order by n desc
insert into shelves values (1)
insert into boxes values (1, <key>)
delete from shelves where n = <key>

-- [events] weight=2
insert ignore into events
    values (<key>, <small>, <time>, json_object('a', <small>, 'b', <text>, 'c', <key>.50))
update events set kind = (kind + 1) % 4, payload = json_set(payload, '$.c', date '2026-03-02')
    where id = <other> and kind = <small>
delete from events where id = <other> + 1

-- [documents] weight=2
insert into documents (id, title, tags) values (<key>, <text>, json_array(<small>, 9))
    on duplicate key update title = <text>, ratio = <other> / 7e0
update documents set body = repeat(<long>, 3), picture = unhex(concat('00ff5c', <long>)) where id = <other>

-- [odd]
insert ignore into `żółw.é ``%s`
    values (<key>, <text>, '-<other>:00:00.25', 'a,b c', <other> / 4, 18446744073709551615 - <key>)
insert into places values ('place <key>', point(<key>, <other>), <other>)
delete from places where name = 'place <other>'

-- [tenants]
insert into tenants.tenant_<tenant> values (<key>, <text>) on duplicate key update name = 'again'

-- [reports] database="Sales Reports"
insert into reports values (<key>, 'Ä<other>€') on duplicate key update `résumé` = 'ß'

-- [witnessed]
insert ignore into witnessed (id) values (<key>)

-- [bulk] kind=session
update bulk set pad = upper(pad) where n between <key> * 8 and <key> * 8 + 5
delete from bulk where n = <other> * 7

-- [counters] kind=session weight=3
insert into coupons (code) values (<text>), ('b')
insert into coupons (id) values (1) on duplicate key update uses = uses + 1
select 1
select last_insert_id()

-- [visits] kind=session weight=0.15
insert ignore into visits (id, at) values (<key>, <time>)

-- [constants] kind=session weight=4
select @@time_zone, @@sql_mode, @@autocommit, database(), current_user(), last_insert_id()
begin
select from_unixtime(0), 1 / <small>
show warnings
commit

-- [constants] kind=session pins
call remember(<key>)
select 1
select @remembered

-- [constants] kind=session pins
create temporary table scratch as select <key> as n
select n, @remembered from scratch

-- [documents] kind=session weight=2
set autocommit = 0
savepoint first_one
update documents set ratio = <key> where id = <other>
rollback to first_one
commit
set autocommit = 1

-- [documents] kind=session pins
prepare retitle from 'update documents set title = ? where id = <key>'
set @title = <text>
execute retitle using @title

-- [odd] kind=session pins weight=0.5
xa start 'two phases'
update `żółw.é ``%s` set small = <key> where `select` > <other>
xa end 'two phases'
xa prepare 'two phases'
xa commit 'two phases'

-- [sales] kind=migration
alter table notes add column added_<small> varchar(80) default 'Zoë <key>' after id

-- [sales] kind=migration
alter table notes drop column added_<small>

-- [sales] kind=migration weight=0.5
alter table orders modify status enum('new', 'paid', '👍', '👎', 'state <small>') not null default 'new'

-- [sales] kind=migration weight=0.5
create index by_balance on customers (balance)

-- [sales] kind=migration weight=0.5
drop index by_balance on customers

-- [events] kind=migration weight=0.5
alter table events truncate partition high

-- [documents] kind=migration weight=0.5
optimize table documents

-- [documents] kind=migration weight=0.5
drop table if exists copied
create table copied (primary key (id)) as select id, title from documents where id < <key>

-- [bulk] kind=migration weight=0.4
alter table bulk add column assigned int auto_increment primary key

-- [bulk] kind=migration weight=0.8
alter table bulk drop column assigned

-- [accounts] kind=accounts user=app_admin
alter user 'app Guest' identified by <password> account unlock

-- [accounts] kind=accounts user=app_admin weight=0.3
alter user 'app Guest' identified by <password> retain current password

-- [accounts] kind=accounts user=app_admin weight=0.3
alter user 'app Guest' account lock

-- [accounts] kind=accounts user=app_admin weight=0.4
drop user 'app Guest'

-- [accounts] kind=accounts user=app_admin
create user 'app Guest' identified by <password> default role app_readers comment 'guest <key>'
grant select (id) on shop.customers to 'app Guest'
