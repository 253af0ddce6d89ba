-- The application's schema, and named scripts that the test runs. scripts.py has the file's format.

-- [accounts] user=app_admin database=sys
create database shop
create database tenants
create role app_readers
create user app_owner identified by 'first-password'
create user app_user identified by 'first-password' default role app_readers
create user 'app Guest' identified by 'first-password' with max_user_connections 20
grant all on shop.* to app_owner with grant option
grant all on tenants.* to app_owner
grant all on `Sales Reports`.* to app_owner
grant select on shop.* to 'app Guest'

-- [schema]
create table journal (id int primary key, revision int)
insert into journal values (0, 0)
create table customers (
    id int primary key, email varchar(60) unique, name varchar(80) collate utf8mb4_bin not null,
    code char(4) charset latin1, balance decimal(12,2) default 0 check (abs(balance) = balance),
    secret int invisible default 7, key folded ((lower(name)))) comment 'it''s "odd"'
create table orders (
    id int primary key, customer int, status enum('new', 'paid', '👍', '👎') not null default 'new',
    price decimal(12,2), quantity int not null, total decimal(16,2) as (price * quantity) stored,
    doubled int as (2 * quantity), sold timestamp(3) null, key (doubled), key (customer, sold desc),
    foreign key (customer) references customers (id) on delete cascade on update cascade)
create table audit (order_id int, action varchar(10), who varchar(80))
create trigger audit_insert after insert on orders for each row
    insert into audit values (new.id, 'insert', current_user())
create trigger audit_update after update on orders for each row
    insert into audit values (new.id, 'update', new.status)
create function with_tax(amount decimal(16,2)) returns decimal(16,2) deterministic return amount * 1.2
create procedure pay(wanted int) begin update orders set status = 'paid' where id = wanted; end
create procedure remember(given int) set @remembered = given
create view open_orders as
    select id, customer, quantity, status from orders where status = 'new' with check option
create sql security invoker view revenue as
    select customer, with_tax(sum(total)) as amount from orders group by 1
create table callers (who varchar(80) primary key)
create function witness() returns int deterministic sql security invoker begin
    if left(current_user(), 7) = 'boreal_' then insert ignore into callers values (current_user());
    end if; return 0; end
create sql security invoker view witnessed_view as select witness() as n
create table witnessed (id int primary key, n int)
create trigger witnessed_insert before insert on witnessed for each row set new.n = witness()
insert into witnessed (id) values (1)
create event cleanup on schedule every 1 day starts '2037-01-01 00:00' disable do delete from audit
create table notes (id int primary key, author varchar(20) not null default 'app_user', body text)
create view own_notes as select * from notes where author = substring_index(user(), '@', 1)
grant select on own_notes to app_readers
grant select, insert, update (body) on notes to app_user
grant execute on procedure pay to app_user
create table events (id int, kind int, at datetime(6), payload json, primary key (id, kind), key (at))
    partition by range (kind) subpartition by hash (id) subpartitions 2
    (partition low values less than (2), partition high values less than maxvalue)
create table documents (
    id int primary key, title varchar(200), body mediumtext, tags json, picture blob, ratio double,
    fulltext (title), key (title(10)), key tags ((cast(tags as unsigned array))))
create table `żółw.é ``%s` (
    `select` int primary key, `a b` varchar(80) collate utf8mb4_de_pb_0900_ai_ci, `$x` time(2),
    `it's` set('a', 'b c'), small float, big bigint unsigned, key (`a b`)) row_format = compact
create table places (
    name varchar(20), place point not null srid 0, flags bit(9), key (name), spatial key (place))
create table baskets (id int primary key)
create table items (id int primary key, basket int, foreign key (basket) references baskets (id) on delete cascade)
create table stickers (basket int, foreign key (basket) references baskets (id) on delete cascade)
create table archived (basket int)
create trigger keep_items after insert on archived for each row begin
    set foreign_key_checks = 0; delete from baskets where id = new.basket;
    set foreign_key_checks = 1; end
create trigger label_basket before update on baskets for each row begin
    set foreign_key_checks = 0; insert into stickers values (new.id);
    set foreign_key_checks = 1; end
create table shelves (n int, unique (n))
create table boxes (shelf int, label int, foreign key (shelf) references shelves (n) on update cascade on delete set null)
insert into shelves values (1), (2), (3), (4)
insert into boxes values (1, 1), (2, 2), (2, 2), (3, 3)
create table visits (id int primary key, at timestamp null, day date as (date(at)) stored)
create table coupons (id bigint auto_increment primary key, code varchar(80), uses int default 0)
create table bulk (n int not null, pad text, key (n))
set cte_max_recursion_depth = 1000000
insert into bulk with recursive numbers (n) as
    (select 1 union all select n + 1 from numbers where n < <megabytes> * 512)
    select n, repeat(md5(n), 59) from numbers
insert into customers (id, email, name, code)
    select n, concat('User', n, '@example.com'), concat('Zoë ', n), 'äb' from bulk where n <= 40
insert into orders (id, customer, price, quantity, sold)
    select n, n % 40 + 1, n / 4, n % 5, '2026-03-01' + interval n hour from bulk where n <= 50
insert into documents (id, title, tags)
    select n, concat('the quick fox ', n), json_array(n % 4) from bulk where n <= 30
insert into events select n, n % 4, '2026-03-01', '{"a": 1}' from bulk where n <= 30
insert into coupons (code) values ('first')

-- [tenant]
create table tenants.tenant_<number> (id int primary key, name text)
insert into tenants.tenant_<number> values (1, 'tenant <number>')

-- [second-database] user=app_admin database=sys
create database `Sales Reports` charset latin1

-- [second-schema] database="Sales Reports"
create table reports (id int primary key, `résumé` text)
insert into reports values (1, 'déjà vu')

-- [drop-second-database] user=app_admin database=sys
drop database `Sales Reports`

-- [use-counters]
insert into coupons (code) values ('last')
select last_insert_id()
delete from coupons where code = 'last'

-- [recompute-visits]
update visits set at = at + interval 1 second

-- [queries]
select id from documents where match (title) against ('fox turtles' in boolean mode) order by 1
select id from documents where 1 member of (tags) order by 1
select id from customers where lower(name) = 'banana' order by 1
select name from places where mbrcontains(st_buffer(point(0, 0), 40), place) order by 1
select `select` from `żółw.é ``%s` order by `a b`, 1
select id, kind, json_type(payload->'$.c') from events partition (low) order by 1, 2
select id, status + 0 from orders order by 1
select * from open_orders order by 1
select * from revenue order by 1

-- [queries-of-user] user=app_user
select * from own_notes order by 1
select count(*) from documents
select current_role()

-- [drop-objects]
drop trigger audit_insert
drop event cleanup
drop view open_orders, revenue, own_notes
drop function with_tax
drop procedure pay
drop database tenants
drop database shop

-- [drop-accounts] user=app_admin database=sys
drop user if exists app_owner, app_readers, app_user, 'app Guest'
