-- Definitions, owners and privileges, without OIDs, Boreal's own objects, or what only a later major
-- version records.

-- [definitions] user=app_admin
select 'role', rolname, rolsuper, rolinherit, rolcreaterole, rolcreatedb, rolcanlogin, rolreplication,
    rolbypassrls, rolconnlimit, rolvaliduntil from pg_roles where rolname like 'app%'
select 'member', pg_get_userbyid(roleid), pg_get_userbyid(member), bool_or(admin_option),
    bool_or(inherit_option), bool_or(set_option) from pg_auth_members
    where pg_get_userbyid(roleid) like 'app%' and pg_get_userbyid(member) like 'app%' group by 2, 3
select 'setting', datname, rolname, unnest(setconfig) from pg_db_role_setting
    left join pg_database d on d.oid = setdatabase left join pg_roles r on r.oid = setrole
    where rolname like 'app%' or setrole = 0 and datname = current_database()
select 'database', datdba::regrole, encoding, datcollate, datctype, datconnlimit,
    shobj_description(oid, 'pg_database') from pg_database where datname = current_database()
select 'object', o.type, o.identity, refobjid::regrole, obj_description(objid, classid::regclass::name)
    from (select classid, objid, refobjid from pg_shdepend join pg_database d on d.oid = dbid
    where datname = current_database() and deptype = 'o' and pg_get_userbyid(refobjid) like 'app%'
    offset 0) owned, pg_identify_object(classid, objid, 0) o
    where o.identity not like 'pg\_temp%' and o.identity not like '%[]'
select 'relation', oid::regclass, relkind, relpersistence, relreplident, relrowsecurity,
    relforcerowsecurity, relispopulated, reloptions, pg_get_expr(relpartbound, oid),
    pg_get_partkeydef(oid), pg_get_viewdef(oid), pg_get_indexdef(oid),
    array(select inhparent::regclass from pg_inherits where inhrelid = oid),
    (select indisvalid from pg_index where indexrelid = oid)
    from pg_class where relowner = 'app_owner'::regrole and relnamespace::regnamespace::text !~ '^pg_'
select 'column', attrelid::regclass, rank() over (partition by attrelid order by attnum), attname,
    format_type(atttypid, atttypmod), attnotnull, attidentity, attgenerated, attstorage,
    attcollation::regcollation, attacl, pg_get_expr(adbin, adrelid), col_description(attrelid, attnum)
    from pg_attribute join pg_class c on c.oid = attrelid
    left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
    where relowner = 'app_owner'::regrole and relkind in ('r', 'p', 'v', 'm', 'c')
    and relpersistence <> 't' and attnum > 0 and not attisdropped
select 'constraint', conrelid::regclass, conname, pg_get_constraintdef(oid) from pg_constraint
    where contype <> 'n' and connamespace::regnamespace::text !~ '^(pg_|information_schema|boreal)'
select 'trigger', pg_get_triggerdef(oid), tgenabled from pg_trigger where not tgisinternal
select 'event trigger', evtname, evtevent, evtowner::regrole, evtfoid::regproc, evtenabled
    from pg_event_trigger where evtname not like 'boreal%'
select 'function', pg_get_functiondef(oid) from pg_proc where proowner = 'app_owner'::regrole
select 'policy', * from pg_policies
select 'enum', enumtypid::regtype, array_agg(enumlabel order by enumsortorder) from pg_enum group by 2
select 'sequence', seqrelid::regclass, seqstart, seqincrement, seqmax, seqcache from pg_sequence
select 'extension', extname, extowner::regrole, extnamespace::regnamespace from pg_extension
    where extname <> 'plpgsql'
select 'privilege', name, grantor::regrole, grantee::regrole,
    array_agg((privilege_type, is_grantable) order by privilege_type) from (
    select oid::regclass::text, relowner, relacl, case relkind when 'S' then 's' else 'r' end
    from pg_class where relkind in ('r', 'p', 'v', 'm', 'S') and relpersistence <> 't'
    union all select oid::regprocedure::text, proowner, proacl, 'f' from pg_proc
    union all select nspname, nspowner, nspacl, 'n' from pg_namespace
    union all select oid::text, lomowner, lomacl, 'L' from pg_largeobject_metadata
    union all select datname, datdba, datacl, 'd' from pg_database
    union all select concat(defaclnamespace::regnamespace, ' ', defaclobjtype), defaclrole, defaclacl, 'r'
    from pg_default_acl
    ) objects (name, owner, acl, kind), aclexplode(coalesce(acl, acldefault(kind::"char", owner)))
    where owner in ('app_owner'::regrole, 'pg_database_owner'::regrole) and privilege_type <> 'MAINTAIN'
    and pg_get_userbyid(grantee) not like 'boreal%' group by 2, 3, 4

-- [row-queries] user=app_admin
select format('select %s from only %s', string_agg(quote_ident(attname), ', ' order by attnum),
    attrelid::regclass) from pg_attribute join pg_class c on c.oid = attrelid
    where relowner = 'app_owner'::regrole and relkind in ('r', 'm') and relpersistence = 'p'
    and attnum > 0 and not attisdropped and attname <> 'assigned' group by attrelid
select format('set local enable_seqscan = off; set local enable_sort = off;
    select %s from only %s where %s order by 1', pg_get_indexdef(indexrelid, 1, true),
    indrelid::regclass, coalesce(pg_get_expr(indpred, indrelid), 'true'))
    from pg_index join pg_class c on c.oid = indexrelid join pg_am am on am.oid = relam
    where relowner = 'app_owner'::regrole and relkind = 'i' and amname = 'btree'
    and relnamespace::regnamespace::text !~ '^pg_' and pg_get_indexdef(indexrelid, 1, true) <> 'assigned'

-- [owner-statements] user=app_admin
select format('begin; set local role %s; ' || action || '; rollback', refobjid::regrole,
    case o.type when 'statistics object' then 'statistics' else o.type end, o.identity)
    from (select classid, objid, refobjid from pg_shdepend join pg_database d on d.oid = dbid
    where datname = current_database() and deptype = 'o' and pg_get_userbyid(refobjid) like 'app%'
    offset 0) owned, pg_identify_object(classid, objid, 0) o, unnest(array['drop %s %s cascade',
    case o.type when 'extension' then 'alter %s %s update' else 'comment on %s %s is ''mine''' end]) action
    where o.identity not like 'pg\_temp%' and o.identity not like '%[]'
    and o.type not in ('default acl', 'large object')

-- [counters]
select sequencename, last_value from pg_sequences
    where sequencename in ('coupons_id_seq', 'invoice_numbers', 'staging_id_seq')

-- [set-counter]
select setval('<name>', <value>)

-- [replication-leftovers] user=app_admin
select slot_name from pg_replication_slots where slot_type = 'logical' or slot_name like '%import%'
    union all select pubname from pg_publication union all select subname from pg_subscription

-- [replicable-columns]
select nspname, relname, attname, format_type(coalesce(nullif(typbasetype, 0), atttypid), null)
    from pg_attribute join pg_class c on c.oid = attrelid join pg_namespace n on n.oid = relnamespace
    join pg_type t on t.oid = atttypid join pg_index on indrelid = c.oid and indisprimary
    where relowner = 'app_owner'::regrole and relkind in ('r', 'p') and not relispartition
    and attnum > 0 and attname <> 'assigned' order by 1, 2, attnum

-- [session-terminations] user=app_admin
select format('select pg_terminate_backend(%s)', pid) from pg_stat_activity where usename like 'app%'

-- [session-state]
select current_setting('TimeZone'), current_setting('DateStyle'), current_setting('work_mem'),
    current_setting('app.tenant', true), current_user, to_regclass('pg_temp.scratch') is null
