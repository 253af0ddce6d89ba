/*
 * Refuses clients' writes while the storage nodes' disks are full, except those that make room.
 * The agent decides that (compute_node/shipping/disk_full.py).
 */
#define _GNU_SOURCE /* RTLD_DEFAULT */
#include "plugin.h"

#include <dlfcn.h>
#include <string.h>

/* Prefixes of sql_statement_names. */
static const char *const drops[] = {"drop_table", "drop_db", "truncate", NULL};
static const char *const writes[] = {"insert",	"replace", "update",   "delete", "load",
									 "create_", "alter_",  "optimize", NULL};

static bool (*is_disk_full)(void);
static void (*count_drop)(void);

void
init_disk_full(void)
{
	is_disk_full = (bool (*)(void)) dlsym(RTLD_DEFAULT, "boreal_disk_full");
	count_drop = (void (*)(void)) dlsym(RTLD_DEFAULT, "boreal_count_drop");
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
	if (is_among(command, drops))
		count_drop();
	if (!is_among(command, writes))
		return false;
	raise_error(ER_DISK_FULL,
				"Cannot write: the storage nodes' disks are full. Free space on the disk, enlarge "
				"it, or drop a snapshot, a clone or a table. Dropping a table now also gives up "
				"the restore window before it",
				0);
	return true;
}
