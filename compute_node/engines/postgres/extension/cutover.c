/*
 * What a cluster needs while it follows another one that it is to replace.
 *
 * PostgreSQL empties an apply worker's search_path. A function in an index, a check or a generated
 * column then fails if it names another without its schema. The workers of imports and blue/green
 * deployments get their database's search_path back. They change each table as its owner, in a
 * security-restricted operation, so the path gives nobody the subscription owner's rights.
 *
 * From the start of a switchover's comparison, only that replication may change green. A read-only
 * default does not ensure it, so all other commits are refused while the agent's file exists.
 * An import reads the count of such commits instead, which shows whether its comparison holds.
 * The lab reads it too.
 */
#include "extension.h"

#include <sys/mman.h>
#include <unistd.h>

#include "access/xact.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "replication/logicalworker.h"
#include "replication/worker_internal.h"
#include "storage/ipc.h"
#include "storage/lockdefs.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/memutils.h"

#define BLOCK_FILE "boreal/block_writes" /* in the data directory */

static pg_atomic_uint64 *client_commits; /* shared; it lasts as long as the postmaster */

static bool
applies_for(const char *prefix)
{
	return MySubscription && !MySubscription->runasowner &&
		   strncmp(MySubscription->name, prefix, strlen(prefix)) == 0;
}

bool
applies_for_cutover(void)
{
	return applies_for("boreal_blue_green_") || applies_for("boreal_import_");
}

/* A worker's first commit ends InitPostgres, which has applied the database's settings. */
static void
adjust_worker_settings(void)
{
	static char *path;
	static bool is_restored;

	if (!path)
		path = MemoryContextStrdup(TopMemoryContext, GetConfigOption("search_path", false, false));
	if (!is_restored && applies_for_cutover())
	{
		SetConfigOption("search_path", path, PGC_SUSET, PGC_S_OVERRIDE);
		/* Names arrive in the database's encoding, and a worker converts them from the client's. */
		SetConfigOption("client_encoding", GetDatabaseEncodingName(), PGC_SUSET, PGC_S_OVERRIDE);
		is_restored = true;
	}
}

bool
is_comparing(void)
{
	const Oid role = IsTransactionState() ? get_role_oid("boreal_blue_green", true) : InvalidOid;

	return OidIsValid(role) && GetSessionUserId() == role && has_bypassrls_privilege(role);
}

/* That lock needs a privilege to write, which green's role at blue must not have. */
bool
is_comparison_lock(const Node *statement)
{
	return IsA(statement, LockStmt) && ((const LockStmt *) statement)->mode == ShareLock &&
		   is_comparing() && !InSecurityRestrictedOperation();
}

static void
cutover_on_transaction(XactEvent event, void *unused)
{
	(void) unused;
	if (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE)
		return;
	if (IsLogicalWorker())
		adjust_worker_settings();
	/* The agent, its subscriptions and autovacuum are superusers. An exit drops temporary tables.
	 */
	if (!TransactionIdIsValid(GetTopTransactionIdIfAny()) || proc_exit_inprogress ||
		superuser_arg(GetSessionUserId()))
		return;
	if (access(BLOCK_FILE, F_OK) == 0)
		ereport(ERROR, (errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
						errmsg("cannot write to the green cluster during a switchover")));
	if (!applies_for("boreal_import_"))
		pg_atomic_fetch_add_u64(client_commits, 1);
}

static const char *
show_client_commits(void)
{
	return psprintf(UINT64_FORMAT, pg_atomic_read_u64(client_commits));
}

void
init_cutover(void)
{
	static char *unused;

	client_commits = mmap(NULL, sizeof *client_commits, PROT_READ | PROT_WRITE,
						  MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	if (client_commits == MAP_FAILED)
		elog(FATAL, "could not map the count of commits: %m");
	pg_atomic_init_u64(client_commits, 0);
	DefineCustomStringVariable("boreal.client_commits", "Counts the clients' commits that wrote.",
							   NULL, &unused, "", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL,
							   show_client_commits);
	RegisterXactCallback(cutover_on_transaction, NULL);
}
