/*
 * Holds back a table's writes while InnoDB scans it for a rebuild or a new index.
 *
 * The scan skips a row if the record at which it released its latches is removed meanwhile
 * (purge.c). The rollback of an INSERT removes a record too. A rebuild releases them whenever its
 * buffer is full. Any scan, so also that of a secondary index, releases them at the end of a page
 * if a thread waits for the clustered index's latch (PCursor::move_to_next_block in row0pread.cc).
 * No release is exempt: the fix in 8.4.4 is reported to skip rows too (Percona's PS-9703).
 *
 * The server asks the table's handler which lock an ALTER TABLE needs, whatever statement led to
 * it. No event reports that, so the method is wrapped in the virtual tables of InnoDB's handlers.
 * The server then takes the lock. It would refuse LOCK=NONE, so that becomes LOCK=SHARED.
 */
#include "plugin.h"

#include <stdio.h>

/* The conditions of ha_innobase::inplace_alter_table_impl and innobase_need_rebuild. */
static bool
scans_table(const AlterInplaceInfo *change)
{
	if ((change->handler_flags & ~INNOBASE_INPLACE_IGNORE) == CHANGE_CREATE_OPTION)
		return change->create_info->used_fields &
			   (CREATE_USED_ROW_FORMAT | CREATE_USED_KEY_BLOCK_SIZE | CREATE_USED_TABLESPACE);
	return change->handler_flags & (INNOBASE_ONLINE_CREATE | INNOBASE_ALTER_REBUILD);
}

/* Takes InnoDB's answer, and returns the one for the server. */
static int
exclude_writes(int answer, AlterInplaceInfo *change)
{
	if ((answer != INPLACE_NO_LOCK && answer != INPLACE_NO_LOCK_AFTER_PREPARE) ||
		!scans_table(change))
		return answer;
	if (change->alter_info->requested_lock == ALTER_TABLE_LOCK_NONE)
	{
		change->alter_info->requested_lock = ALTER_TABLE_LOCK_SHARED;
		push_warning(current_session(), SEVERITY_WARNING, ER_ALTER_OPERATION_NOT_SUPPORTED_REASON,
					 "LOCK=SHARED is used instead of LOCK=NONE, so the table's writes wait. MySQL "
					 "can lose rows if a table is written while it is rebuilt or indexed "
					 "(bug 115608)");
	}
	return INPLACE_SHARED_LOCK_AFTER_PREPARE;
}

static int
check_table(void *handler, void *altered_table, AlterInplaceInfo *change)
{
	return exclude_writes(innobase_check_inplace(handler, altered_table, change), change);
}

static int
check_partitioned_table(void *handler, void *altered_table, AlterInplaceInfo *change)
{
	return exclude_writes(innopart_check_inplace(handler, altered_table, change), change);
}

bool
init_online_ddl(void)
{
	if (replace_method(innobase_methods, (Method) innobase_check_inplace, (Method) check_table) &&
		replace_method(innopart_methods, (Method) innopart_check_inplace,
					   (Method) check_partitioned_table))
		return true;
	fprintf(stderr, "Boreal's plugin cannot protect this build of MySQL from bug 115608. "
					"Use the bundled MySQL\n");
	return false;
}
