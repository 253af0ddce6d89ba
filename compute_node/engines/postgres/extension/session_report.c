/*
 * Tells RDS Proxy what a transaction has left in its session, also by functions and triggers.
 *
 * The proxy logs in with boreal.proxied = on. The reports are ParameterStatus messages, which it
 * does not pass on (db_proxy/postgres/session.py). They precede an idle session's ReadyForQuery:
 *
 *	boreal.pin			the reason why no other client may use the session
 *	boreal.sequences	lastval() may have changed
 *	boreal.defaults		at the login, a hash of the role's and the database's settings, if any
 *
 * parse_settings.c and custom_names.c add one each. Other sessions run none of this.
 */
#include "extension.h"

#include "access/transam.h"
#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "common/hashfn.h"
#include "executor/executor.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "tcop/utility.h"
#include "utils/fmgroids.h"
#include "utils/guc_tables.h"
#include "utils/lsyscache.h"

#define PROXIED "boreal.proxied"
#define LOGIN_NAME "boreal.login_application_name"

static bool is_proxied;

/* Since the last report. */
static const char *pin_reason;
static bool may_have_used_sequence, may_have_new_name;

static const PQcommMethods *session_report_next_methods;
static ProcessUtility_hook_type session_report_next_utility;
static ExecutorStart_hook_type session_report_next_start;
static object_access_hook_type session_report_next_access;
static fmgr_hook_type next_call;

void
report_to_proxy(const char *name, const char *value)
{
	StringInfoData body;

	initStringInfo(&body);
	appendStringInfo(&body, "%s%c%s%c", name, 0, value, 0);
	session_report_next_methods->putmessage('S', body.data, body.len);
	pfree(body.data);
}

/*
 * The circular list of the variables that are not at their defaults. guc.c does not export its
 * head, which is the one node that belongs to no variable. Listing all variables sorts them, and
 * takes too long for each transaction.
 */
static dlist_head *
find_changed_variables(void)
{
	int count;
	struct config_generic **variables = get_guc_variables(&count);
	dlist_node *node = &find_option(PROXIED, false, false, ERROR)->nondef_link;

	for (;; node = node->next)
	{
		bool is_variable = false;

		for (int i = 0; i < count; i++)
			is_variable |= node == &variables[i]->nondef_link;
		if (!is_variable)
			break;
	}
	pfree(variables);
	return (dlist_head *) node;
}

static uint64
hash_text(const char *text, uint64 seed)
{
	return hash_bytes_extended((const unsigned char *) text, strlen(text), seed);
}

/* The catalog would not do: it may have changed since the login read it. */
static void
report_defaults(dlist_head *variables)
{
	uint64 hash = 0;
	dlist_iter each;

	dlist_foreach(each, variables)
	{
		struct config_generic *variable =
			dlist_container(struct config_generic, nondef_link, each.cur);

		if (variable->source >= PGC_S_GLOBAL && variable->source <= PGC_S_DATABASE_USER)
			hash += hash_text(ShowGUCOption(variable, false), hash_text(variable->name, 0));
	}
	if (hash)
		report_to_proxy("boreal.defaults", psprintf(UINT64_FORMAT, hash));
}

/* Whether the session has set or reset a variable since the last call. */
static bool
have_settings_changed(dlist_head *variables)
{
	static uint64 hash;
	const uint64 before = hash;
	dlist_iter each;

	hash = 0;
	dlist_foreach(each, variables)
	{
		struct config_generic *variable =
			dlist_container(struct config_generic, nondef_link, each.cur);

		/* BEGIN sets transaction_isolation and its like, and each transaction resets them. */
		if (variable->source == PGC_S_SESSION &&
			!(variable->flags & GUC_NO_RESET && strcmp(variable->name, "seed") != 0))
		{
			char *value = ShowGUCOption(variable, false);

			hash += hash_text(value, hash_text(variable->name, 0));
			pfree(value);
		}
	}
	return hash != before;
}

/* Outside a transaction, only advisory locks remain. */
static bool
holds_locks(void)
{
	for (int partition = 0; partition < NUM_LOCK_PARTITIONS; partition++)
		if (!dlist_is_empty(&MyProc->myProcLocks[partition]))
			return true;
	return false;
}

static void
report_state(void)
{
	static dlist_head *variables;

	if (!variables)
	{
		variables = find_changed_variables();
		report_defaults(variables);
	}
	if (have_settings_changed(variables))
		pin_reason = "A statement changed a setting";
	if (holds_locks())
		pin_reason = "A statement took an advisory lock";
	if (may_have_new_name && !report_custom_names())
		pin_reason = "The client has used too many custom settings";
	if (pin_reason)
		report_to_proxy("boreal.pin", pin_reason);
	if (may_have_used_sequence)
		report_to_proxy("boreal.sequences", "");
	pin_reason = NULL;
	may_have_used_sequence = may_have_new_name = false;
}

static int
session_report_put_message(char type, const char *body, size_t length)
{
	if (type == 'Z' && body[0] == 'I')
		report_state();
	track_parse_settings(type);
	return session_report_next_methods->putmessage(type, body, length);
}

/* LOGIN_NAME is the application_name of the client's login, to which RESET must return. */
static void
note_set(VariableSetStmt *set)
{
	if (set->kind == VAR_SET_VALUE && strcmp(set->name, LOGIN_NAME) == 0)
		SetConfigOption("application_name", ExtractSetVariableArgs(set), PGC_USERSET, PGC_S_CLIENT);
	else if (set->kind == VAR_SET_VALUE && strcmp(set->name, CUSTOM_NAMES) == 0)
		replace_custom_names(ExtractSetVariableArgs(set));
	else if (set->name && strchr(set->name, '.') && !find_option(set->name, false, true, ERROR))
		may_have_new_name = true;
}

static void
note_utility(Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_VariableSetStmt:
			note_set((VariableSetStmt *) statement);
			break;
		case T_ListenStmt:
		case T_LoadStmt:
		case T_PrepareStmt:
		case T_DeallocateStmt:
			pin_reason = "A statement ran LISTEN, LOAD, PREPARE or DEALLOCATE";
			break;
		case T_DeclareCursorStmt:
			if (((const DeclareCursorStmt *) statement)->options & CURSOR_OPT_HOLD)
				pin_reason = "A statement declared a cursor WITH HOLD";
			break;
		case T_CopyStmt:
		case T_AlterTableStmt:
			may_have_used_sequence = true;
			break;
		case T_DiscardStmt:
		case T_TransactionStmt:
			break;
		default: /* such as ALTER ROLE SET */
			may_have_new_name = true;
			break;
	}
}

static void
session_report_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
						  ProcessUtilityContext source, ParamListInfo parameters,
						  QueryEnvironment *environment, DestReceiver *receiver,
						  QueryCompletion *completion)
{
	note_utility(planned->utilityStmt);
	session_report_next_utility(planned, text, is_read_only, source, parameters, environment,
								receiver, completion);
}

/* An identity column takes its value without a function call. */
static void
session_report_on_start(QueryDesc *query, int flags)
{
	if (query->operation != CMD_SELECT || query->plannedstmt->hasModifyingCTE)
		may_have_used_sequence = true;
	session_report_next_start(query, flags);
}

static bool
keeps_state(Oid function)
{
	char *name;
	bool connects;

	if (function < FirstNormalObjectId || !(name = get_func_name(function)))
		return function == F_SETSEED || function == F_PG_BACKUP_START ||
			   function == F_PG_REPLICATION_ORIGIN_SESSION_SETUP;
	connects = strcmp(name, "dblink_connect") == 0 || strcmp(name, "dblink_connect_u") == 0;
	pfree(name);
	return connects;
}

static void
session_report_on_access(ObjectAccessType access, Oid catalog, Oid object, int column,
						 void *argument)
{
	if (session_report_next_access)
		session_report_next_access(access, catalog, object, column, argument);
	if (access != OAT_FUNCTION_EXECUTE)
		return;
	if (object == F_NEXTVAL || object == F_SETVAL_REGCLASS_INT8 ||
		object == F_SETVAL_REGCLASS_INT8_BOOL)
		may_have_used_sequence = true;
	else if (object == F_SET_CONFIG)
		may_have_new_name = true;
	else if (keeps_state(object))
		pin_reason = "A statement called a function that keeps state in the session";
}

/* PostgreSQL calls this for every function with a SET clause. */
static void
session_report_on_call(FmgrHookEventType event, FmgrInfo *function, Datum *state)
{
	may_have_new_name = true;
	if (next_call)
		next_call(event, function, state);
}

static void
session_report_on_transaction(XactEvent event, void *unused)
{
	(void) unused;
	if (event == XACT_EVENT_COMMIT && MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE)
		pin_reason = "A statement used a temporary object";
}

/* A parallel worker gets the setting too, but has no client. */
static void
install_hooks(bool is_wanted, void *unused)
{
	static PQcommMethods reporting;

	(void) unused;
	if (!is_wanted || !MyProcPort || session_report_next_methods)
		return;
	session_report_next_methods = PqCommMethods;
	reporting = *session_report_next_methods;
	reporting.putmessage = session_report_put_message;
	PqCommMethods = &reporting;
	session_report_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = session_report_on_utility;
	session_report_next_start = ExecutorStart_hook ? ExecutorStart_hook : standard_ExecutorStart;
	ExecutorStart_hook = session_report_on_start;
	session_report_next_access = object_access_hook;
	object_access_hook = session_report_on_access;
	next_call = fmgr_hook;
	fmgr_hook = session_report_on_call;
	RegisterXactCallback(session_report_on_transaction, NULL);
	may_have_used_sequence = true; /* by this first report the proxy knows that it gets them */
}

void
init_session_report(void)
{
	DefineCustomBoolVariable(
		PROXIED, "Reports the session's state to RDS Proxy.", NULL, &is_proxied, false, PGC_BACKEND,
		GUC_NO_SHOW_ALL | GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE, NULL, install_hooks, NULL);
}
