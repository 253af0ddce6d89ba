/*
 * Users' event triggers never run as a superuser.
 *
 * PostgreSQL runs an event trigger's function as the user who issues the command, and so lets only
 * superusers create one. Here members of rds_superuser can, too. A function owned by a
 * non-superuser is therefore skipped when a superuser issues the command: in Boreal's own sessions,
 * in scripts of trusted extensions, in SECURITY DEFINER functions. That holds even if the trigger's
 * function is SECURITY DEFINER, because it could change objects between two commands of such a
 * script.
 */
#include "extension.h"

#include "access/htup_details.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "utils/syscache.h"

static needs_fmgr_hook_type prev_needs_fmgr_hook;
static fmgr_hook_type prev_fmgr_hook;

static bool
is_users_event_trigger(Oid function)
{
	HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	bool result = false;

	if (HeapTupleIsValid(tuple))
	{
		Form_pg_proc proc = (Form_pg_proc) GETSTRUCT(tuple);

		result = proc->prorettype == EVENT_TRIGGEROID && !superuser_arg(proc->proowner);
		ReleaseSysCache(tuple);
	}
	return result;
}

static bool
needs_call_hook(Oid function)
{
	return is_users_event_trigger(function) ||
		   (prev_needs_fmgr_hook && prev_needs_fmgr_hook(function));
}

static Datum
skip_call(FunctionCallInfo call)
{
	(void) call;
	return (Datum) 0;
}

static void
on_call(FmgrHookEventType event, FmgrInfo *function, Datum *private)
{
	if (event == FHET_START && is_users_event_trigger(function->fn_oid) &&
		(superuser() || superuser_arg(command_user) || superuser_arg(GetSessionUserId())))
		function->fn_addr = skip_call;
	if (prev_fmgr_hook)
		prev_fmgr_hook(event, function, private);
}

void
init_event_triggers(void)
{
	prev_needs_fmgr_hook = needs_fmgr_hook;
	needs_fmgr_hook = needs_call_hook;
	prev_fmgr_hook = fmgr_hook;
	fmgr_hook = on_call;
}
