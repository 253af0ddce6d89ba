-- Definitions, definers and privileges, without times of creation or Boreal's own objects.

-- [definitions] user=app_admin
select 'user', user, host, plugin, account_locked, password_expired, max_user_connections,
    user_attributes->'$.metadata' from mysql.user where user like 'app%'
select 'role', from_user, to_user, with_admin_option from mysql.role_edges where from_user like 'app%'
select 'default role', user, default_role_user from mysql.default_roles where default_role_user like 'app%'
select 'database', schema_name, default_collation_name from information_schema.schemata
    where schema_name in ('shop', 'tenants', 'Sales Reports')
select 'table', table_schema, table_name, table_type, engine, row_format, table_collation, table_comment
    from information_schema.tables where table_schema in ('shop', 'tenants', 'Sales Reports')
select 'column', table_schema, table_name, column_name, ordinal_position, column_default, is_nullable,
    column_type, collation_name, extra, generation_expression, srs_id
    from information_schema.columns where table_schema in ('shop', 'tenants', 'Sales Reports')
select 'index', table_schema, table_name, index_name, non_unique, seq_in_index, column_name, collation,
    sub_part, index_type, is_visible, expression
    from information_schema.statistics where table_schema in ('shop', 'tenants', 'Sales Reports')
select 'partition', table_name, partition_name, subpartition_name, partition_expression,
    partition_description from information_schema.partitions where table_schema = 'shop'
select 'check', c.* from information_schema.check_constraints c where constraint_schema = 'shop'
select 'foreign key', c.* from information_schema.referential_constraints c where constraint_schema = 'shop'
select 'view', v.* from information_schema.views v where table_schema = 'shop'
select 'trigger', trigger_name, event_manipulation, event_object_table, action_order, action_statement,
    action_timing, sql_mode, definer, collation_connection
    from information_schema.triggers where trigger_schema = 'shop'
select 'routine', routine_name, dtd_identifier, routine_definition, is_deterministic, security_type,
    sql_mode, definer, collation_connection from information_schema.routines where routine_schema = 'shop'
select 'event', event_name, definer, event_definition, interval_value, starts, status = 'ENABLED'
    from information_schema.events where event_schema = 'shop'

-- [row-queries] user=app_admin
select concat('select ', group_concat(sys.quote_identifier(column_name) order by ordinal_position),
    ' from ', sys.quote_identifier(table_schema), '.', sys.quote_identifier(table_name))
    from information_schema.columns join information_schema.tables using (table_schema, table_name)
    where table_schema in ('shop', 'tenants', 'Sales Reports') and table_type = 'BASE TABLE'
    and column_name <> 'assigned' group by table_schema, table_name
select concat('select ', group_concat(sys.quote_identifier(column_name) order by seq_in_index),
    ' from ', sys.quote_identifier(table_name), ' force index (', sys.quote_identifier(index_name),
    ') order by 1') from information_schema.statistics where table_schema = 'shop'
    and index_type = 'BTREE' and column_name <> 'assigned' group by table_name, index_name
select concat('show grants for ', quote(user)) from mysql.user where user like 'app%' and user <> 'app_admin'

-- MySQL cannot roll DDL back. Preparing a DROP checks the privileges.
-- [owner-statements]
select concat('prepare dropping from ', quote(concat('drop ', if(table_type = 'VIEW', 'view', 'table'),
    ' `', replace(table_name, '`', '``'), '`'))) from information_schema.tables where table_schema = 'shop'
select concat('alter ', routine_type, ' ', routine_name, ' comment ''mine''')
    from information_schema.routines where routine_schema = 'shop'

-- information_schema has an old value until the table is opened.
-- [counters]
select id from coupons where id < 0
set information_schema_stats_expiry = 0
select table_name, auto_increment from information_schema.tables
    where table_schema = 'shop' and table_name = 'coupons'

-- [set-counter]
alter table <name> auto_increment = <value>

-- [replication-leftovers] user=app_admin
select channel_name from performance_schema.replication_connection_configuration

-- [replicable-columns]
select table_schema, table_name, column_name, data_type from information_schema.columns
    where table_schema in ('shop', 'tenants') and column_name <> 'assigned'
    and (table_schema, table_name) in (select table_schema, table_name
    from information_schema.table_constraints where constraint_type = 'PRIMARY KEY')
    and table_name not in (select table_name from information_schema.referential_constraints)
    order by 1, 2, ordinal_position

-- [session-terminations] user=app_admin
select concat('kill ', id) from information_schema.processlist where user like 'app%'

-- [session-state]
select @@time_zone, @@sql_mode, @@autocommit, database(), current_user(), last_insert_id()
