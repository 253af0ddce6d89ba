/*
 * Lists the user pages in shared buffers, and prewarms such a list on another instance
 * (server/hot_pages.py). The interface is a setting, because a function would have to exist in
 * every database.
 *
 *	SHOW boreal.hot_pages			lines of: DATABASE TABLESPACE RELFILENUMBER BLOCK ...
 *	SET boreal.hot_pages = 'LINE'	reads those pages, if they exist
 *	SET boreal.cold_pages = 'LINE'	the same, but only into the local files
 */
#include "extension.h"

#include <signal.h>

#include "access/relation.h"
#include "access/transam.h"
#include "access/xlog.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "miscadmin.h"
#include "storage/buf_internals.h"
#include "storage/lmgr.h"
#include "storage/procarray.h"
#include "utils/acl.h"
#include "utils/backend_status.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/relfilenumbermap.h"
#include "utils/snapmgr.h"

#define SETTING "boreal.hot_pages"
#define APPLICATION "boreal_hot_pages"

enum {
	MAX_PAGES = 131072, /* 1 GiB; fits into one message even at one line per page */
	LINE_PAGES = 256	/* read under one lock, for which DDL and replay may wait */
};

typedef struct
{
	uint32 database, tablespace, relation, block;
} HotPage;

static int
compare(const void *one, const void *other)
{
	const HotPage *left = one, *right = other;
	const int files = memcmp(left, right, offsetof(HotPage, block));

	return files ? files : (left->block > right->block) - (left->block < right->block);
}

/* Highest usage count first. No buffer is locked: a torn tag is as harmless as a stale one. */
static int
collect(HotPage *pages)
{
	const uint32 wanted = BM_VALID | BM_PERMANENT;
	int count = 0;

	for (int usage = BM_MAX_USAGE_COUNT; usage >= 0; usage--)
		for (int number = 0; number < NBuffers && count < MAX_PAGES; number++)
		{
			BufferDesc *buffer = GetBufferDescriptor(number);
			const uint32 state = pg_atomic_read_u32(&buffer->state);
			const BufferTag tag = buffer->tag;

			if ((state & wanted) == wanted && (int) BUF_STATE_GET_USAGECOUNT(state) == usage &&
				tag.forkNum == MAIN_FORKNUM && tag.relNumber >= FirstNormalObjectId)
				pages[count++] = (HotPage){tag.dbOid, tag.spcOid, tag.relNumber, tag.blockNum};
		}
	return count;
}

static const char *
list_pages(void)
{
	HotPage *pages = palloc(MAX_PAGES * sizeof *pages);
	const int count = collect(pages);
	StringInfoData text;

	qsort(pages, count, sizeof *pages, compare);
	initStringInfo(&text);
	for (int at = 0; at < count; at++)
	{
		const HotPage *page = &pages[at];

		if (at % LINE_PAGES == 0 || memcmp(page, page - 1, offsetof(HotPage, block)) != 0)
			appendStringInfo(&text, "%s%u %u %u", at ? "\n" : "", page->database, page->tablespace,
							 page->relation);
		appendStringInfo(&text, " %u", page->block);
	}
	pfree(pages);
	return text.data;
}

/* One for the session, because each new ring would take more free buffers. */
static BufferAccessStrategy
session_ring(void)
{
	static BufferAccessStrategy ring;

	if (!ring)
	{
		const MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

		ring = GetAccessStrategy(BAS_BULKREAD);
		MemoryContextSwitchTo(caller);
	}
	return ring;
}

/* With `cold`, or if shared buffers are full, the pages only reach the local files. */
static void
read_blocks(Relation relation, const uint32 *blocks, int count, bool cold)
{
	const BlockNumber size = RelationGetNumberOfBlocks(relation);
	BufferAccessStrategy ring = cold || !have_free_buffer() ? session_ring() : NULL;

	for (int at = 0; at < count; at++)
		if (blocks[at] < size)
			PrefetchBuffer(relation, MAIN_FORKNUM, blocks[at]);
	for (int at = 0; at < count; at++)
	{
		CHECK_FOR_INTERRUPTS();
		if (blocks[at] < size)
			ReleaseBuffer(ReadBufferExtended(relation, MAIN_FORKNUM, blocks[at], RBM_NORMAL, ring));
	}
}

static void
read_line(const char *line, bool cold)
{
	uint32 numbers[3 + LINE_PAGES];
	int count = 0;
	Oid id;
	Relation relation;

	for (char *end; count < (int) lengthof(numbers); line = end, count++)
	{
		numbers[count] = (uint32) strtoul(line, &end, 10);
		if (end == line)
			break;
	}
	if (count <= 3 || numbers[0] != MyDatabaseId || numbers[2] < FirstNormalObjectId)
		return;
	id = RelidByRelfilenumber(numbers[1], numbers[2]);
	if (!OidIsValid(id) || !ConditionalLockRelationOid(id, AccessShareLock) ||
		!(relation = try_relation_open(id, NoLock)))
		return;
	InvalidateCatalogSnapshot(); /* replay would wait for it */
	if (RELKIND_HAS_STORAGE(relation->rd_rel->relkind) && RelationIsPermanent(relation))
		read_blocks(relation, numbers + 3, count - 3, cold);
	relation_close(relation, AccessShareLock);
}

bool
read_hot_pages(VariableSetStmt *set)
{
	bool cold;

	if (set->kind != VAR_SET_VALUE)
		return false;
	cold = strcmp(set->name, "boreal.cold_pages") == 0;
	if ((!cold && strcmp(set->name, SETTING) != 0) || !superuser())
		return false;
	read_line(ExtractSetVariableArgs(set), cold);
	return true;
}

/* DROP DATABASE ... WITH (FORCE) would refuse to terminate a superuser's session. */
void
terminate_prewarm_sessions(const char *name)
{
	const Oid database = get_database_oid(name, true);

	if (!OidIsValid(database) || RecoveryInProgress() ||
		!object_ownercheck(DatabaseRelationId, database, GetUserId()))
		return;
	LockSharedObject(DatabaseRelationId, database, 0, AccessExclusiveLock); /* no new sessions */
	pgstat_clear_backend_activity_snapshot();
	for (int number = pgstat_fetch_stat_numbackends(); number > 0; number--)
	{
		const PgBackendStatus *session = &pgstat_get_local_beentry_by_index(number)->backendStatus;

		if (session->st_databaseid != database || session->st_userid != BOOTSTRAP_SUPERUSERID ||
			strcmp(session->st_appname, APPLICATION) != 0)
			continue;
		kill(session->st_procpid, SIGTERM);
		while (IsBackendPid(session->st_procpid))
		{
			CHECK_FOR_INTERRUPTS();
			pg_usleep(1000);
		}
	}
}

void
init_hot_pages(void)
{
	static char *unused;

	DefineCustomStringVariable(SETTING, "Lists the user pages in shared buffers.", NULL, &unused,
							   "", PGC_INTERNAL, GUC_NO_SHOW_ALL | GUC_SUPERUSER_ONLY, NULL, NULL,
							   list_pages);
}
