/*
 * Has each group of commits wait until it is durable, before InnoDB shows it to other sessions.
 * The sync of the binlog need not wait then (shim/binlog_sync.h).
 */
#define _GNU_SOURCE /* RTLD_DEFAULT */
#include "plugin.h"

#include <dlfcn.h>

typedef void Wait(void);

static Wait *await_syncs;

static int
after_sync(void *parameters, const char *file, unsigned long long offset)
{
	(void) parameters, (void) file, (void) offset;
	if (await_syncs)
		await_syncs();
	return 0;
}

static BinlogStorageObserver observer = {.bytes = sizeof observer, .after_sync = after_sync};

bool
init_commit_stage(void *plugin)
{
	Wait *(*wait_here)(void) =
		(Wait * (*)(void) ) dlsym(RTLD_DEFAULT, "boreal_wait_in_commit_stage");

	if (!wait_here || options.reader)
		return true;
	if (register_binlog_storage_observer(&observer, plugin) != 0)
		return false;
	await_syncs = wait_here();
	return true;
}

void
end_commit_stage(void *plugin)
{
	if (await_syncs)
		unregister_binlog_storage_observer(&observer, plugin);
}
