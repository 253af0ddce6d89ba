/*
 * Commands that PostgreSQL keeps for superusers, for members of rds_superuser as well.
 *
 * CREATE EVENT TRIGGER, and publications of all tables or of schemas, are run as a superuser and
 * then given to who made them; from then on the owner's rights are PostgreSQL's own. rds_iam is
 * granted by a superuser, too: who could grant it on himself would be a member, and need a token
 * to log in.
 *
 * And what would harm a cluster is refused, or done as it has to be done here.
 */
#include "module.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_event_trigger.h"
#include "catalog/pg_publication.h"
#include "commands/defrem.h"
#include "commands/event_trigger.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parse_func.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#define MANAGERS "rds_superuser"
#define OWN_DATABASE "postgres"

Oid			commander;

static ProcessUtility_hook_type next_utility;

static bool
is_manager(Oid role)
{
	Oid			managers = get_role_oid(MANAGERS, true);

	return OidIsValid(managers) && has_privs_of_role(role, managers);
}

/* --- who runs it ---------------------------------------------------------------------------- */

Identity
become_superuser(void)
{
	Identity	former;

	GetUserIdAndSecContext(&former.user, &former.context);
	SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID,
						   former.context | SECURITY_LOCAL_USERID_CHANGE);
	return former;
}

/* After an error PostgreSQL does this itself, with the transaction or its part. */
void
become(Identity former)
{
	SetUserIdAndSecContext(former.user, former.context);
}

/* --- what has an owner ---------------------------------------------------------------------- */

static void
give(Oid catalog, Oid object, Oid role)
{
	bool		is_trigger = catalog == EventTriggerRelationId;
	int			column = is_trigger ? Anum_pg_event_trigger_evtowner
		: Anum_pg_publication_pubowner;
	Datum		owner = ObjectIdGetDatum(role);
	bool		is_null = false;
	Relation	relation = table_open(catalog, RowExclusiveLock);
	HeapTuple	now = SearchSysCacheCopy1(is_trigger ? EVENTTRIGGEROID : PUBLICATIONOID,
										  ObjectIdGetDatum(object));
	HeapTuple	then;

	if (!HeapTupleIsValid(now))
		elog(ERROR, "cache lookup failed for object %u", object);
	then = heap_modify_tuple_by_cols(now, RelationGetDescr(relation), 1, &column, &owner, &is_null);
	CatalogTupleUpdate(relation, &then->t_self, then);
	changeDependencyOnOwner(catalog, object, role);
	table_close(relation, NoLock);
}

/* ALTER … OWNER TO among members, as a dump says it; false: PostgreSQL is to judge. */
static bool
change_owner(const AlterOwnerStmt *alter)
{
	Oid			catalog, object, role;
	const char *name;

	if (alter->objectType != OBJECT_EVENT_TRIGGER && alter->objectType != OBJECT_PUBLICATION)
		return false;
	role = get_rolespec_oid(alter->newowner, false);
	if (superuser() || !is_manager(GetUserId()) || !is_manager(role))
		return false;
	PreventCommandIfReadOnly("ALTER OWNER");
	name = strVal(alter->object);
	if (alter->objectType == OBJECT_EVENT_TRIGGER) {
		catalog = EventTriggerRelationId;
		object = get_event_trigger_oid(name, false);
	} else {
		catalog = PublicationRelationId;
		object = get_publication_oid(name, false);
	}
	if (!object_ownercheck(catalog, object, GetUserId()))
		aclcheck_error(ACLCHECK_NOT_OWNER, alter->objectType, name);
	check_can_set_role(GetUserId(), role);
	give(catalog, object, role);
	return true;
}

/* --- what Boreal needs ---------------------------------------------------------------------- */

static void
refuse_to_close(const AlterDatabaseStmt *alter)
{
	ListCell   *cell;

	foreach(cell, alter->options) {
		DefElem    *option = lfirst(cell);

		if (strcmp(option->defname, "allow_connections") == 0 && !defGetBoolean(option)
			&& strcmp(alter->dbname, OWN_DATABASE) == 0 && !superuser())
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_IN_USE),
					 errmsg("database \"%s\" cannot be closed: Boreal works in it", OWN_DATABASE),
					 errhint("To keep users out: REVOKE CONNECT ON DATABASE %s FROM PUBLIC.",
							 OWN_DATABASE)));
	}
}

/* Whoever made another role of such a name would have its rights. */
static void
refuse_to_lose(const char *role)
{
	if ((strcmp(role, MANAGERS) == 0 || strcmp(role, REPLICATORS) == 0
		 || strcmp(role, IAM_USERS) == 0) && !superuser())
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("role \"%s\" can be neither dropped nor renamed", role),
				 errhint("REVOKE it from those who are not to have it.")));
}

static void
keep_roles(const Node *statement)
{
	ListCell   *cell;

	if (IsA(statement, RenameStmt) && ((const RenameStmt *) statement)->renameType == OBJECT_ROLE)
		refuse_to_lose(((const RenameStmt *) statement)->subname);
	else if (IsA(statement, DropRoleStmt))
		foreach(cell, ((const DropRoleStmt *) statement)->roles)
			if (((RoleSpec *) lfirst(cell))->roletype == ROLESPEC_CSTRING)
				refuse_to_lose(((RoleSpec *) lfirst(cell))->rolename);
}

/* --- what a superuser would have to do ------------------------------------------------------ */

static bool
only_schemas(const List *objects)
{
	ListCell   *cell;

	foreach(cell, objects)
		if (((PublicationObjSpec *) lfirst(cell))->pubobjtype != PUBLICATIONOBJ_TABLES_IN_SCHEMA)
			return false;
	return objects != NIL;
}

/* Whether a GRANT or REVOKE is of that role alone. */
static bool
only_iam_users(const List *granted)
{
	return list_length(granted) == 1
		&& strcmp(((const AccessPriv *) linitial(granted))->priv_name, IAM_USERS) == 0;
}

static bool
is_for_managers(const Node *statement)
{
	if (IsA(statement, GrantRoleStmt))
		return only_iam_users(((const GrantRoleStmt *) statement)->granted_roles);
	if (IsA(statement, CreateEventTrigStmt))
		return true;
	if (IsA(statement, CreatePublicationStmt)) {
		const CreatePublicationStmt *create = (const CreatePublicationStmt *) statement;

		return create->for_all_tables || only_schemas(create->pubobjects);
	}
	if (IsA(statement, AlterPublicationStmt)) {
		const AlterPublicationStmt *alter = (const AlterPublicationStmt *) statement;

		return only_schemas(alter->pubobjects)
			&& object_ownercheck(PublicationRelationId,
								 get_publication_oid(alter->pubname, false), GetUserId());
	}
	return false;
}

/* Names mean what they mean to the user: his search_path may name him, and CURRENT_USER does. */
static PlannedStmt *
with_names_found(PlannedStmt *planned)
{
	PlannedStmt *copy = copyObject(planned);

	if (IsA(copy->utilityStmt, CreateEventTrigStmt)) {
		CreateEventTrigStmt *create = (CreateEventTrigStmt *) copy->utilityStmt;
		Oid			function = LookupFuncName(create->funcname, 0, NULL, false);
		char	   *schema = get_namespace_name(get_func_namespace(function));

		create->funcname = list_make2(makeString(schema), makeString(get_func_name(function)));
	} else if (IsA(copy->utilityStmt, GrantRoleStmt)) {
		ListCell   *cell;

		foreach(cell, ((GrantRoleStmt *) copy->utilityStmt)->grantee_roles) {
			RoleSpec   *grantee = lfirst(cell);

			grantee->rolename = GetUserNameFromId(get_rolespec_oid(grantee, false), false);
			grantee->roletype = ROLESPEC_CSTRING;
		}
	}
	return copy;
}

static void
give_what_was_made(const Node *statement, Oid user)
{
	CommandCounterIncrement();
	if (IsA(statement, CreateEventTrigStmt))
		give(EventTriggerRelationId,
			 get_event_trigger_oid(((const CreateEventTrigStmt *) statement)->trigname, false),
			 user);
	else if (IsA(statement, CreatePublicationStmt))
		give(PublicationRelationId,
			 get_publication_oid(((const CreatePublicationStmt *) statement)->pubname, false),
			 user);
}

/* --- replication ---------------------------------------------------------------------------- */

/*
 * A subscriber tells the publisher, which then forgets it, what has reached its own disk. Here that is
 * durable only once a commit has waited for storage, and a subscription's do not by default.
 */
static PlannedStmt *
with_waiting_commits(PlannedStmt *planned)
{
	PlannedStmt *copy = copyObject(planned);
	CreateSubscriptionStmt *create = (CreateSubscriptionStmt *) copy->utilityStmt;
	ListCell   *cell;

	foreach(cell, create->options)
		if (strcmp(((DefElem *) lfirst(cell))->defname, "synchronous_commit") == 0)
			return planned;
	create->options = lappend(create->options, makeDefElem("synchronous_commit",
														   (Node *) makeString("on"), -1));
	return copy;
}

/* --- every command -------------------------------------------------------------------------- */

static void
run(PlannedStmt *planned, const char *text, bool is_read_only, ProcessUtilityContext context,
	ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
	QueryCompletion *completion)
{
	ProcessUtility_hook_type next = next_utility ? next_utility : standard_ProcessUtility;
	Oid			outer = commander;

	PG_TRY();
	{
		commander = GetUserId();
		next(planned, text, is_read_only, context, parameters, environment, receiver, completion);
	}
	PG_FINALLY();
	{
		commander = outer;
	}
	PG_END_TRY();
}

static void
on_command(PlannedStmt *planned, const char *text, bool is_read_only,
		   ProcessUtilityContext context, ParamListInfo parameters,
		   QueryEnvironment *environment, DestReceiver *receiver, QueryCompletion *completion)
{
	const Node *statement = planned->utilityStmt;
	NodeTag		kind = nodeTag(statement);	/* what ends a transaction may end the tree */

	if (kind == T_AlterOwnerStmt && change_owner((const AlterOwnerStmt *) statement))
		return;
	if (kind == T_VariableSetStmt && read_hot_pages((VariableSetStmt *) planned->utilityStmt))
		return;
	if (kind == T_DropdbStmt)
		leave_database(((const DropdbStmt *) statement)->dbname);
	if (kind == T_AlterDatabaseStmt)
		refuse_to_close((const AlterDatabaseStmt *) statement);
	if (kind == T_CreateSubscriptionStmt)
		planned = with_waiting_commits(planned);
	keep_roles(statement);
	if (is_for_managers(statement) && !superuser() && is_manager(GetUserId())) {
		PlannedStmt *found = with_names_found(planned);
		Identity	former = become_superuser();

		run(found, text, is_read_only, context, parameters, environment, receiver, completion);
		become(former);
		give_what_was_made(found->utilityStmt, former.user);
		return;
	}
	run(planned, text, is_read_only, context, parameters, environment, receiver, completion);
}

static void
on_any_command(PlannedStmt *planned, const char *text, bool is_read_only,
			   ProcessUtilityContext context, ParamListInfo parameters,
			   QueryEnvironment *environment, DestReceiver *receiver, QueryCompletion *completion)
{
	bool		follows = changes_membership(nodeTag(planned->utilityStmt));
	Replicators before = follows ? list_replicators() : (Replicators) {0};

	on_command(planned, text, is_read_only, context, parameters, environment, receiver, completion);
	if (follows)
		follow_membership(before);
}

void
widen_commands(void)
{
	next_utility = ProcessUtility_hook;
	ProcessUtility_hook = on_any_command;
}
