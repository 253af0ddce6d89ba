/*
 * Users' event triggers never run as a superuser.
 *
 * PostgreSQL runs an event trigger's function as whoever gives the command, which is why it lets
 * only superusers make them. Here members of rds_superuser may, too. So a function that is not a
 * superuser's is passed over when the command is one's: in Boreal's own sessions, in the scripts of
 * trusted extensions, in functions that are SECURITY DEFINER. Also if the trigger's function is: it
 * could put something between two commands of such a script.
 */
#include "module.h"

#include "access/htup_details.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "utils/syscache.h"

static needs_fmgr_hook_type next_needs;
static fmgr_hook_type next_call;

static bool
is_users_event_trigger(Oid function)
{
	HeapTuple	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	bool		is_one = false;

	if (HeapTupleIsValid(tuple)) {
		Form_pg_proc about = (Form_pg_proc) GETSTRUCT(tuple);

		is_one = about->prorettype == EVENT_TRIGGEROID && !superuser_arg(about->proowner);
		ReleaseSysCache(tuple);
	}
	return is_one;
}

static bool
needs_call_hook(Oid function)
{
	return is_users_event_trigger(function) || (next_needs && next_needs(function));
}

static Datum
pass_over(FunctionCallInfo call)
{
	(void) call;
	return (Datum) 0;
}

static void
on_call(FmgrHookEventType event, FmgrInfo *function, Datum *private)
{
	if (event == FHET_START && is_users_event_trigger(function->fn_oid)
		&& (superuser() || superuser_arg(commander) || superuser_arg(GetSessionUserId())))
		function->fn_addr = pass_over;
	if (next_call)
		next_call(event, function, private);
}

void
guard_event_triggers(void)
{
	next_needs = needs_fmgr_hook;
	needs_fmgr_hook = needs_call_hook;
	next_call = fmgr_hook;
	fmgr_hook = on_call;
}
