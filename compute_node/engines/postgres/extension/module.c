/* What PostgreSQL finds when it loads the module. */
#include "module.h"

#include "fmgr.h"
#include "miscadmin.h"
#include "utils/guc.h"

PG_MODULE_MAGIC;

extern PGDLLEXPORT void _PG_init(void);

static char *extensions;

void
_PG_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		return;					/* a user's LOAD: all is in place already */
	/* A name that postgresql.conf alone knows is not in pg_settings, where drivers look. */
	DefineCustomStringVariable("rds.extensions",
							   "The extensions there are.",
							   "Drivers tell Aurora by the name aurora_stat_utils in it.",
							   &extensions, "aurora_stat_utils", PGC_POSTMASTER, 0,
							   NULL, NULL, NULL);
	guard_event_triggers();
	ask_for_tokens();			/* before that: who has yet to prove who he is learns nothing else */
	guard_replication();
	hold_subscriptions();
	define_rds_settings();		/* after those, so that it refuses a login before they ask for more */
	widen_commands();
	tell_hot_pages();
	foresee_index_scans();
}
