/*
 * Of replication, users have the logical part only.
 *
 * pg_hba.conf keeps them from physical connections. But a connection for logical replication, which
 * is to a database and looks like any other there, takes BASE_BACKUP and physical streaming as
 * well: all files, all log. There is no hook for its commands; what both must do is answer.
 *
 * Nor may a user's connection count as the synchronous standby, whose answers let commits go. It
 * does by nothing but its application_name.
 */
#include "module.h"

#include "access/xlog.h"
#include "libpq/auth.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "utils/guc.h"

enum { OWN_SENDERS = 2 };		/* one that ships the log, one that takes over from it */

static ClientAuthentication_hook_type next_authenticated;
static const PQcommMethods *plain;
static PQcommMethods guarded;

static void
check_answer(char kind)
{
	bool		streams = kind == 'W';	/* CopyBothResponse */

	if (kind == 'E' || kind == 'N' || GetSessionUserIsSuperuser())
		return;
	if (get_backup_status() != SESSION_BACKUP_NONE
		|| (streams && (!MyReplicationSlot || SlotIsPhysical(MyReplicationSlot))))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied for physical replication and base backups"),
				 errhint("Logical replication and pg_dump are open to you.")));
	if (streams && pg_strcasecmp(application_name, SyncRepStandbyNames) == 0)
		ereport(ERROR,
				(errcode(ERRCODE_RESERVED_NAME),
				 errmsg("application_name \"%s\" is reserved", application_name),
				 errhint("Connect with another application_name.")));
}

static int
put_message(char kind, const char *content, size_t size)
{
	check_answer(kind);
	return plain->putmessage(kind, content, size);
}

static int
senders_in_use(void)
{
	int			count = 0;

	for (int i = 0; i < max_wal_senders; i++)
		count += WalSndCtl->walsnds[i].pid != 0;
	return count;
}

static void
on_authenticated(Port *port, int status)
{
	if (next_authenticated)
		next_authenticated(port, status);
	if (!am_db_walsender || status != STATUS_OK)
		return;
	if (senders_in_use() >= max_wal_senders - OWN_SENDERS)
		ereport(FATAL,
				(errcode(ERRCODE_TOO_MANY_CONNECTIONS),
				 errmsg("remaining replication connections are reserved"),
				 errhint("End one, or raise max_wal_senders.")));
	plain = PqCommMethods;
	guarded = *plain;
	guarded.putmessage = put_message;
	PqCommMethods = &guarded;
}

void
guard_replication(void)
{
	next_authenticated = ClientAuthentication_hook;
	ClientAuthentication_hook = on_authenticated;
}
