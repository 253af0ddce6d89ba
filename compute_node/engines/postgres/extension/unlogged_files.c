/*
 * Moves the pages of a relation that PostgreSQL does not log to a WAL-logged file (unlogged.c).
 *
 * The old file cannot stay: it has an init fork, so every recovery would empty it, and no WAL
 * record removes a single fork. Pages are copied as they are, so no code of a user runs. The
 * visibility map and the free space map are left to the next vacuum.
 */
#include "extension.h"

#include "access/htup_details.h"
#include "catalog/catalog.h"
#include "catalog/storage.h"
#include "commands/sequence.h"
#include "storage/bufmgr.h"
#include "utils/rel.h"

/* nextval() gives out `log_cnt` more values without a WAL record, which a crash would repeat. */
static void
forget_values_logged_ahead(Relation sequence)
{
	const Buffer buffer = ReadBuffer(sequence, 0);
	const Page page = BufferGetPage(buffer);
	HeapTupleData row;

	LockBuffer(buffer, BUFFER_LOCK_EXCLUSIVE);
	row.t_data = (HeapTupleHeader) PageGetItem(page, PageGetItemId(page, FirstOffsetNumber));
	((Form_pg_sequence_data) GETSTRUCT(&row))->log_cnt = 0;
	MarkBufferDirty(buffer);
	UnlockReleaseBuffer(buffer);
}

/* The caller holds an exclusive lock, and updates pg_class. The old file goes at the commit. */
RelFileNumber
copy_to_logged_file(Relation relation)
{
	RelFileLocator file = relation->rd_locator;
	SMgrRelation copy;

	if (relation->rd_rel->relkind == RELKIND_SEQUENCE)
		forget_values_logged_ahead(relation);
	FlushRelationBuffers(relation);
	file.relNumber =
		GetNewRelFileNumber(relation->rd_rel->reltablespace, NULL, RELPERSISTENCE_PERMANENT);
	copy = RelationCreateStorage(file, RELPERSISTENCE_PERMANENT, true);
	RelationCopyStorage(RelationGetSmgr(relation), copy, MAIN_FORKNUM, RELPERSISTENCE_PERMANENT);
	smgrclose(copy);
	RelationDropStorage(relation);
	return file.relNumber;
}
