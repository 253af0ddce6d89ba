/*
 * Superuser-only commands for members of rds_superuser.
 *
 * CREATE EVENT TRIGGER and publications of all tables or of schemas run as a superuser, and the
 * object is then assigned to the user. From there on PostgreSQL's ownership rules apply.
 *
 * Commands that would harm the cluster are rejected or adjusted.
 */
#include "extension.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_event_trigger.h"
#include "catalog/pg_publication.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "commands/extension.h"
#include "commands/event_trigger.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parse_func.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#define AGENT_DATABASE "postgres"

Oid command_user;

static ProcessUtility_hook_type commands_prev_utility_hook;

bool
is_rds_superuser(Oid role)
{
	Oid group = get_role_oid(RDS_SUPERUSER, true);

	return OidIsValid(group) && has_privs_of_role(role, group);
}

/* --- switching users ------------------------------------------------------------------------- */

SavedUser
become_superuser(void)
{
	SavedUser saved;

	GetUserIdAndSecContext(&saved.user, &saved.context);
	SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, saved.context | SECURITY_LOCAL_USERID_CHANGE);
	return saved;
}

/* On an error, transaction or subtransaction abort does this. */
void
restore_user(SavedUser saved)
{
	SetUserIdAndSecContext(saved.user, saved.context);
}

/* --- ownership ------------------------------------------------------------------------------- */

static void
set_owner(Oid catalog, Oid object, Oid role)
{
	bool is_trigger = catalog == EventTriggerRelationId;
	int column = is_trigger ? Anum_pg_event_trigger_evtowner : Anum_pg_publication_pubowner;
	Datum owner = ObjectIdGetDatum(role);
	bool is_null = false;
	Relation relation = table_open(catalog, RowExclusiveLock);
	HeapTuple tuple = SearchSysCacheCopy1(is_trigger ? EVENTTRIGGEROID : PUBLICATIONOID,
										  ObjectIdGetDatum(object));
	HeapTuple updated;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for object %u", object);
	updated =
		heap_modify_tuple_by_cols(tuple, RelationGetDescr(relation), 1, &column, &owner, &is_null);
	CatalogTupleUpdate(relation, &updated->t_self, updated);
	changeDependencyOnOwner(catalog, object, role);
	table_close(relation, NoLock);
}

/* ALTER ... OWNER TO between members, as pg_dump emits it. False: left to PostgreSQL. */
static bool
change_owner(const AlterOwnerStmt *alter)
{
	Oid catalog, object, role;
	const char *name;

	if (alter->objectType != OBJECT_EVENT_TRIGGER && alter->objectType != OBJECT_PUBLICATION)
		return false;
	role = get_rolespec_oid(alter->newowner, false);
	if (superuser() || !is_rds_superuser(GetUserId()) || !is_rds_superuser(role))
		return false;
	PreventCommandIfReadOnly("ALTER OWNER");
	name = strVal(alter->object);
	if (alter->objectType == OBJECT_EVENT_TRIGGER)
	{
		catalog = EventTriggerRelationId;
		object = get_event_trigger_oid(name, false);
	}
	else
	{
		catalog = PublicationRelationId;
		object = get_publication_oid(name, false);
	}
	if (!object_ownercheck(catalog, object, GetUserId()))
		aclcheck_error(ACLCHECK_NOT_OWNER, alter->objectType, name);
	check_can_set_role(GetUserId(), role);
	set_owner(catalog, object, role);
	return true;
}

/* --- protected objects ----------------------------------------------------------------------- */

static void
protect_agent_database(const AlterDatabaseStmt *alter)
{
	ListCell *cell;

	foreach(cell, alter->options)
	{
		DefElem *option = lfirst(cell);

		if (strcmp(option->defname, "allow_connections") == 0 && !defGetBoolean(option) &&
			strcmp(alter->dbname, AGENT_DATABASE) == 0 && !superuser())
			ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
							errmsg("database \"%s\" cannot be closed: Boreal connects to it",
								   AGENT_DATABASE),
							errhint("To keep users out: REVOKE CONNECT ON DATABASE %s FROM PUBLIC.",
									AGENT_DATABASE)));
	}
}

/* --- commands run as a superuser ------------------------------------------------------------- */

static bool
only_schemas(const List *objects)
{
	ListCell *cell;

	foreach(cell, objects)
		if (((PublicationObjSpec *) lfirst(cell))->pubobjtype != PUBLICATIONOBJ_TABLES_IN_SCHEMA)
			return false;
	return objects != NIL;
}

/* postgis_tiger_geocoder's script does that as its creator, who need not own the database. */
static bool
extends_search_path(const AlterDatabaseSetStmt *alter)
{
	return creating_extension && alter->setstmt->kind == VAR_SET_VALUE &&
		   strcmp(alter->setstmt->name, "search_path") == 0 &&
		   get_database_oid(alter->dbname, true) == MyDatabaseId;
}

static bool
commands_needs_superuser(const Node *statement)
{
	if (IsA(statement, AlterDatabaseSetStmt))
		return extends_search_path((const AlterDatabaseSetStmt *) statement);
	if (IsA(statement, CreateEventTrigStmt) || refreshes_system_collation(statement))
		return true;
	if (IsA(statement, CreatePublicationStmt))
	{
		const CreatePublicationStmt *create = (const CreatePublicationStmt *) statement;

		return create->for_all_tables || only_schemas(create->pubobjects);
	}
	if (IsA(statement, AlterPublicationStmt))
	{
		const AlterPublicationStmt *alter = (const AlterPublicationStmt *) statement;

		return only_schemas(alter->pubobjects) &&
			   object_ownercheck(PublicationRelationId, get_publication_oid(alter->pubname, false),
								 GetUserId());
	}
	return false;
}

/* Resolves names before the user is switched: search_path ($user) depends on it. */
static PlannedStmt *
resolve_names(PlannedStmt *planned)
{
	PlannedStmt *copy = copyObject(planned);

	if (IsA(copy->utilityStmt, CreateEventTrigStmt))
	{
		CreateEventTrigStmt *create = (CreateEventTrigStmt *) copy->utilityStmt;
		Oid function = LookupFuncName(create->funcname, 0, NULL, false);
		char *schema = get_namespace_name(get_func_namespace(function));

		create->funcname = list_make2(makeString(schema), makeString(get_func_name(function)));
	}
	return copy;
}

static void
assign_new_object(const Node *statement, Oid user)
{
	CommandCounterIncrement();
	if (IsA(statement, CreateEventTrigStmt))
		set_owner(EventTriggerRelationId,
				  get_event_trigger_oid(((const CreateEventTrigStmt *) statement)->trigname, false),
				  user);
	else if (IsA(statement, CreatePublicationStmt))
		set_owner(PublicationRelationId,
				  get_publication_oid(((const CreatePublicationStmt *) statement)->pubname, false),
				  user);
}

/* --- replication ---------------------------------------------------------------------------- */

/*
 * A subscriber confirms its flush position, and the publisher then discards that WAL. Here a commit
 * is durable only if it waited for storage, which a subscription's commits do not by default.
 */
static PlannedStmt *
with_synchronous_commit(PlannedStmt *planned)
{
	PlannedStmt *copy = copyObject(planned);
	CreateSubscriptionStmt *create = (CreateSubscriptionStmt *) copy->utilityStmt;
	ListCell *cell;

	foreach(cell, create->options)
		if (strcmp(((DefElem *) lfirst(cell))->defname, "synchronous_commit") == 0)
			return planned;
	create->options =
		lappend(create->options, makeDefElem("synchronous_commit", (Node *) makeString("on"), -1));
	return copy;
}

/* --- the hook -------------------------------------------------------------------------------- */

static void
run(PlannedStmt *planned, const char *text, bool is_read_only, ProcessUtilityContext context,
	ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
	QueryCompletion *completion)
{
	ProcessUtility_hook_type next =
		commands_prev_utility_hook ? commands_prev_utility_hook : standard_ProcessUtility;
	Oid outer = command_user;

	PG_TRY();
	{
		command_user = GetUserId();
		next(planned, text, is_read_only, context, parameters, environment, receiver, completion);
	}
	PG_FINALLY();
	{
		command_user = outer;
	}
	PG_END_TRY();
}

static void
commands_on_command(PlannedStmt *planned, const char *text, bool is_read_only,
					ProcessUtilityContext context, ParamListInfo parameters,
					QueryEnvironment *environment, DestReceiver *receiver,
					QueryCompletion *completion)
{
	const Node *statement = planned->utilityStmt;
	NodeTag kind = nodeTag(statement); /* a commit may free the tree */

	if (kind == T_AlterOwnerStmt && change_owner((const AlterOwnerStmt *) statement))
		return;
	if (kind == T_VariableSetStmt && (read_hot_pages((VariableSetStmt *) planned->utilityStmt) ||
									  run_buffer_command((VariableSetStmt *) planned->utilityStmt)))
		return;
	if (kind == T_DropdbStmt)
		terminate_prewarm_sessions(((const DropdbStmt *) statement)->dbname);
	make_way_for_database_command(statement);
	if (kind == T_AlterDatabaseStmt)
		protect_agent_database((const AlterDatabaseStmt *) statement);
	if (kind == T_CreateSubscriptionStmt)
		planned = with_synchronous_commit(planned);
	if (kind == T_TransactionStmt &&
		((const TransactionStmt *) statement)->kind == TRANS_STMT_COMMIT_PREPARED)
	{
		wait_for_rpo(); /* it has no transaction callback */
		announce_remote_apply();
	}
	if ((commands_needs_superuser(statement) && !superuser() && is_rds_superuser(GetUserId())) ||
		is_comparison_lock(statement))
	{
		PlannedStmt *resolved = resolve_names(planned);
		SavedUser saved = become_superuser();

		run(resolved, text, is_read_only, context, parameters, environment, receiver, completion);
		restore_user(saved);
		assign_new_object(resolved->utilityStmt, saved.user);
		return;
	}
	run(planned, text, is_read_only, context, parameters, environment, receiver, completion);
}

static void
on_any_command(PlannedStmt *planned, const char *text, bool is_read_only,
			   ProcessUtilityContext context, ParamListInfo parameters,
			   QueryEnvironment *environment, DestReceiver *receiver, QueryCompletion *completion)
{
	bool follows = changes_membership(nodeTag(planned->utilityStmt));
	ReplicationMembers before = follows ? list_replication_members() : (ReplicationMembers){0};
	bool logs_table = sets_logged(planned->utilityStmt);

	commands_on_command(planned, text, is_read_only, context, parameters, environment, receiver,
						completion);
	if (follows)
		sync_replication_attribute(before);
	if (logs_table)
		announce_set_logged((const AlterTableStmt *) planned->utilityStmt);
}

void
init_commands(void)
{
	commands_prev_utility_hook = ProcessUtility_hook;
	ProcessUtility_hook = on_any_command;
}
