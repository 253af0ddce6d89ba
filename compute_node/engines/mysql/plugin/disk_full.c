/*
 * Refuses clients' writes while the storage nodes' disks are full, except those that make room.
 * The agent decides that (compute_node/shipping/disk_full.py).
 */
#define _GNU_SOURCE /* RTLD_DEFAULT */
#include "plugin.h"

#include <dlfcn.h>
#include <string.h>

/* Prefixes of sql_statement_names. */
static const char *const writes[] = {"insert",	"replace", "update",   "delete", "load",
									 "create_", "alter_",  "optimize", NULL};

static bool (*is_disk_full)(void);
static const char *(*disk_full_remedy)(void);

void
init_disk_full(void)
{
	is_disk_full = (bool (*)(void)) dlsym(RTLD_DEFAULT, "boreal_disk_full");
	disk_full_remedy = (const char *(*)(void) ) dlsym(RTLD_DEFAULT, "boreal_disk_full_remedy");
}

bool
is_among(const char *command, const char *const *prefixes)
{
	for (; command && *prefixes; prefixes++)
		if (strncmp(command, *prefixes, strlen(*prefixes)) == 0)
			return true;
	return false;
}

/* True if it has raised an error. An import's applier goes on: an error would end the import. */
bool
refuse_on_full_disk(Session *session, const QueryEvent *event)
{
	const char *command = sql_statement_names[event->command].start;

	if (!is_disk_full || !is_disk_full() || !is_client(session) || is_import_applier(session))
		return false;
	if (!is_among(command, writes))
		return false;
	raise_error(ER_DISK_FULL, "Cannot write: the storage nodes' disks are full. %s", 0,
				disk_full_remedy());
	return true;
}
