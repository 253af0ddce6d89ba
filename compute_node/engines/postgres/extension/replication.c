/*
 * Users get logical replication only.
 *
 * pg_hba.conf rejects their physical replication connections. But a logical replication connection
 * looks like an ordinary one there, and also accepts BASE_BACKUP and physical streaming, which
 * expose all files and all WAL. Replication commands have no hook, so we intercept their responses.
 *
 * A user's connection must also not become the synchronous standby, whose replies release commits.
 * PostgreSQL identifies that standby by application_name alone.
 */
#include "extension.h"

#include "access/xlog.h"
#include "libpq/auth.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "utils/guc.h"

enum { RESERVED_SENDERS = 2 }; /* one ships WAL to storage, one replaces it */

static ClientAuthentication_hook_type replication_prev_auth_hook;
static const PQcommMethods *replication_next_methods;
static PQcommMethods guarded;

static void
check_response(char kind)
{
	bool streams = kind == 'W'; /* CopyBothResponse */

	if (kind == 'E' || kind == 'N' || GetSessionUserIsSuperuser())
		return;
	if (get_backup_status() != SESSION_BACKUP_NONE ||
		(streams && (!MyReplicationSlot || SlotIsPhysical(MyReplicationSlot))))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for physical replication and base backups"),
						errhint("Use logical replication or pg_dump.")));
	if (streams && pg_strcasecmp(application_name, SyncRepStandbyNames) == 0)
		ereport(ERROR, (errcode(ERRCODE_RESERVED_NAME),
						errmsg("application_name \"%s\" is reserved", application_name),
						errhint("Connect with another application_name.")));
}

static int
replication_put_message(char kind, const char *content, size_t size)
{
	check_response(kind);
	return replication_next_methods->putmessage(kind, content, size);
}

static int
senders_in_use(void)
{
	int count = 0;

	for (int i = 0; i < max_wal_senders; i++)
		count += WalSndCtl->walsnds[i].pid != 0;
	return count;
}

static void
replication_on_authenticated(Port *port, int status)
{
	if (replication_prev_auth_hook)
		replication_prev_auth_hook(port, status);
	if (!am_db_walsender || status != STATUS_OK)
		return;
	if (senders_in_use() >= max_wal_senders - RESERVED_SENDERS)
		ereport(FATAL, (errcode(ERRCODE_TOO_MANY_CONNECTIONS),
						errmsg("remaining replication connections are reserved"),
						errhint("End one, or raise max_wal_senders.")));
	replication_next_methods = PqCommMethods;
	guarded = *replication_next_methods;
	guarded.putmessage = replication_put_message;
	PqCommMethods = &guarded;
}

void
init_replication(void)
{
	replication_prev_auth_hook = ClientAuthentication_hook;
	ClientAuthentication_hook = replication_on_authenticated;
}
