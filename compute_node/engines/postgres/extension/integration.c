/*
 * The role of zero-ETL integrations (server/integration.py), and commands on whole databases.
 *
 * PostgreSQL refuses to drop, rename or copy a database that has sessions or an active slot. An
 * integration always has both, so they are ended first. It connects again by itself.
 */
#include "extension.h"

#include <signal.h>

#include "access/htup_details.h"
#include "access/xlog.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "libpq/auth.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/procarray.h"
#include "utils/acl.h"
#include "utils/backend_status.h"
#include "utils/guc.h"
#include "utils/syscache.h"

#define INTEGRATION "boreal_integration"
#define PLUGIN "boreal/zero_etl"

static ClientAuthentication_hook_type integration_prev_auth_hook;
static bool is_integration; /* this session; the plugin asks outside a transaction */

/* A user can create a role of that name, but not with BYPASSRLS (bypass_rls.c). */
Oid
integration_role(void)
{
	const Oid role = get_role_oid(INTEGRATION, true);

	return OidIsValid(role) && has_bypassrls_privilege(role) ? role : InvalidOid;
}

void
require_integration_role(void)
{
	if (!is_integration)
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied: this is reserved for zero-ETL integrations")));
}

/* The lock keeps new sessions out. The command would take the same one. */
static void
end_sessions(Oid database, LOCKMODE mode)
{
	const Oid role = integration_role();

	if (!OidIsValid(role))
		return;
	LockSharedObject(DatabaseRelationId, database, 0, mode);
	pgstat_clear_backend_activity_snapshot();
	for (int number = pgstat_fetch_stat_numbackends(); number > 0; number--)
	{
		const PgBackendStatus *session = &pgstat_get_local_beentry_by_index(number)->backendStatus;

		if (session->st_databaseid != database || session->st_userid != role)
			continue;
		kill(session->st_procpid, SIGTERM);
		while (IsBackendPid(session->st_procpid))
		{
			CHECK_FOR_INTERRUPTS();
			pg_usleep(1000);
		}
	}
}

static const char *
integration_find_option(const List *options, const char *name)
{
	ListCell *cell;

	foreach(cell, options)
		if (strcmp(((DefElem *) lfirst(cell))->defname, name) == 0 &&
			((DefElem *) lfirst(cell))->arg)
			return defGetString(lfirst(cell));
	return NULL;
}

static bool
is_template(Oid database)
{
	HeapTuple row = SearchSysCacheCopy1(DATABASEOID, ObjectIdGetDatum(database));

	return row && ((Form_pg_database) GETSTRUCT(row))->datistemplate;
}

void
make_way_for_database_command(const Node *statement)
{
	const bool copies = IsA(statement, CreatedbStmt);
	const char *name = NULL;
	Oid database;

	if (copies)
		name = integration_find_option(((const CreatedbStmt *) statement)->options, "template");
	else if (IsA(statement, DropdbStmt))
		name = ((const DropdbStmt *) statement)->dbname;
	else if (IsA(statement, RenameStmt) &&
			 ((const RenameStmt *) statement)->renameType == OBJECT_DATABASE)
		name = ((const RenameStmt *) statement)->subname;
	if (!name || RecoveryInProgress() || !OidIsValid(database = get_database_oid(name, true)))
		return;
	if (object_ownercheck(DatabaseRelationId, database, GetUserId()) ||
		(copies && is_template(database) && have_createdb_privilege()))
		end_sessions(database, copies ? ShareLock : AccessExclusiveLock);
}

static void
integration_on_authenticated(Port *port, int status)
{
	if (integration_prev_auth_hook)
		integration_prev_auth_hook(port, status);
	is_integration = status == STATUS_OK && strcmp(port->user_name, INTEGRATION) == 0 &&
					 OidIsValid(integration_role());
	if (is_integration && GetConfigOption(TRUSTED_PLUGINS, true, false))
		SetConfigOption(TRUSTED_PLUGINS, "\"" PLUGIN "\"", PGC_SUSET, PGC_S_OVERRIDE);
}

void
init_integration(void)
{
	integration_prev_auth_hook = ClientAuthentication_hook;
	ClientAuthentication_hook = integration_on_authenticated;
}
