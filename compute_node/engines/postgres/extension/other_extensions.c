/*
 * What users' extensions need beyond their rewritten scripts
 * (boreal/engines/postgres/extensions.py).
 */
#include "extension.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_database.h"
#include "catalog/pg_extension.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "optimizer/planner.h"
#include "parser/analyze.h"
#include "postmaster/bgworker.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

#define ENABLE_HINTS "pg_hint_plan.enable_hint"

static ProcessUtility_hook_type other_extensions_next_utility;
static post_parse_analyze_hook_type other_extensions_next_analyzed;
static planner_hook_type other_extensions_next_planner;

/* PostgreSQL's own hints tell the user to install files, or to be a superuser. */
static void
name_remedy(void *may_create)
{
	if (creating_extension)
		return;
	if (geterrcode() == ERRCODE_FEATURE_NOT_SUPPORTED)
		errhint("For PostGIS, choose --engine-version MAJOR.MINOR+postgis; for others, add your "
				"own build by `boreal engines add`. See `boreal docs extensions`.");
	else if (geterrcode() == ERRCODE_INSUFFICIENT_PRIVILEGE && *(bool *) may_create)
		errhint("The fleet's operator can allow it: boreal engines add BUILD --allow-extension "
				"NAME. See `boreal docs extensions`.");
}

/*
 * AWS's guide gives the tables of postgis_topology to a user. Their owner could add a trigger,
 * which the extension's next update would run as the superuser. So the user gets privileges
 * instead.
 */
static bool
grant_instead_of_ownership(const AlterTableStmt *alter)
{
	const AlterTableCmd *command = linitial(alter->cmds);
	Oid table, extension;
	const char *role, *grant;

	if (list_length(alter->cmds) != 1 || command->subtype != AT_ChangeOwner)
		return false;
	table = RangeVarGetRelid(alter->relation, NoLock, true);
	extension = get_extension_oid("postgis_topology", true);
	if (!OidIsValid(extension) || getExtensionOfObject(RelationRelationId, table) != extension ||
		object_ownercheck(RelationRelationId, table, GetUserId()) ||
		!object_ownercheck(ExtensionRelationId, extension, GetUserId()))
		return false;
	PreventCommandIfReadOnly("ALTER TABLE");
	role = quote_identifier(get_rolespec_name(command->newowner));
	grant = psprintf("GRANT %s ON topology.%s TO %s",
					 get_rel_relkind(table) == RELKIND_SEQUENCE ? "ALL"
																: "SELECT, INSERT, UPDATE, DELETE",
					 quote_identifier(get_rel_name(table)), role);
	ExecuteGrantStmt((GrantStmt *) linitial_node(RawStmt, pg_parse_query(grant))->stmt);
	ereport(NOTICE, (errmsg("\"%s\" keeps its owner, and %s may read and write it",
							get_rel_name(table), role)));
	return true;
}

static void
other_extensions_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
							ProcessUtilityContext source, ParamListInfo parameters,
							QueryEnvironment *environment, DestReceiver *receiver,
							QueryCompletion *completion)
{
	const Node *statement = planned->utilityStmt;
	bool may_create = false;
	ErrorContextCallback remedy = {error_context_stack, name_remedy, &may_create};

	if (IsA(statement, AlterTableStmt) &&
		grant_instead_of_ownership((const AlterTableStmt *) statement))
		return;
	if (IsA(statement, CreateExtensionStmt))
	{
		may_create = object_aclcheck(DatabaseRelationId, MyDatabaseId, GetUserId(), ACL_CREATE) ==
					 ACLCHECK_OK;
		error_context_stack = &remedy;
	}
	other_extensions_next_utility(planned, text, is_read_only, source, parameters, environment,
								  receiver, completion);
	error_context_stack = remedy.previous;
}

/*
 * A superuser's statements get no hints. They come from a table or a comment that a user wrote, and
 * can change any setting. Returns the level of the settings to go back to, or 0.
 */
static int
suspend_hints(void)
{
	int level;

	/* The catalog cannot be read for the ROLLBACK of a failed transaction. */
	if (!IsTransactionState() || !superuser())
		return 0;
	level = NewGUCNestLevel();
	set_config_option(ENABLE_HINTS, "off", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
					  false);
	return level;
}

static void
other_extensions_on_analyzed(ParseState *state, Query *query, JumbleState *jumble)
{
	const int level = suspend_hints();

	if (other_extensions_next_analyzed)
		other_extensions_next_analyzed(state, query, jumble);
	if (level)
		AtEOXact_GUC(true, level);
}

static PlannedStmt *
other_extensions_on_plan(Query *query, const char *text, int options, ParamListInfo parameters)
{
	const int level = suspend_hints();
	PlannedStmt *planned = other_extensions_next_planner(query, text, options, parameters);

	if (level)
		AtEOXact_GUC(true, level);
	return planned;
}

/* A process's first commit ends InitPostgres, which has applied settings and loaded libraries. */
static void
other_extensions_on_transaction(XactEvent event, void *unused)
{
	static bool is_done;

	(void) unused;
	if (is_done || event != XACT_EVENT_PRE_COMMIT)
		return;
	is_done = true;
	/* pg_cron's launcher is a superuser, in a database whose owner can set its search path. */
	if (MyBgworkerEntry && strcmp(MyBgworkerEntry->bgw_library_name, "postgres") != 0 &&
		superuser_arg(GetSessionUserId()))
		SetConfigOption("search_path", "pg_catalog, pg_temp", PGC_SUSET, PGC_S_OVERRIDE);
	/* These hooks must precede pg_hint_plan's. */
	if (GetConfigOption(ENABLE_HINTS, true, false))
	{
		other_extensions_next_analyzed = post_parse_analyze_hook;
		post_parse_analyze_hook = other_extensions_on_analyzed;
		other_extensions_next_planner = planner_hook ? planner_hook : standard_planner;
		planner_hook = other_extensions_on_plan;
	}
}

void
init_other_extensions(void)
{
	const char *plugins = GetConfigOption(TRUSTED_PLUGINS, true, false);

	if (plugins)
		SetConfigOption(TRUSTED_PLUGINS, psprintf("%s, wal2json", plugins), PGC_POSTMASTER,
						PGC_S_DYNAMIC_DEFAULT);
	other_extensions_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = other_extensions_on_utility;
	RegisterXactCallback(other_extensions_on_transaction, NULL);
}
