/*
 * Reads a row again that a cascade may have changed, so that the binlog gets its stored values.
 *
 * A statement can read a row, change its parent by a join or a trigger, and then change the row.
 * The server logs the row as it has read it. An applier would then undo the cascade, or without a
 * primary key not find the row. A clone of the handler reads it, to leave the statement's cursor in
 * place.
 */
#include "plugin.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>

static int
read_by_clone(Handler *clone, void *row)
{
	Session *session = current_session();
	int error = innobase_external_lock(clone, session, F_WRLCK);

	if (error)
		return error;
	if (!(error = innobase_rnd_init(clone, false)))
		error = innobase_rnd_pos(clone, row, clone->position);
	innobase_external_lock(clone, session, F_UNLCK);
	return error;
}

/* The handler takes a primary key from the table's first buffer, and a row id from its cursor. */
static void
find_position(Handler *handler, const void *row, size_t bytes, StoredRow *stored)
{
	char *first = handler->table->rows[0];
	void *own_position = handler->position;

	memcpy(stored->row, first, bytes);
	memmove(first, row, bytes);
	handler->position = stored->clone->position;
	innobase_position(handler, first);
	handler->position = own_position;
	memcpy(first, stored->row, bytes);
}

int
read_stored_row(Handler *handler, const void *row, StoredRow *stored)
{
	const size_t bytes = handler->table->rows[1] - handler->table->rows[0];
	const char *name = innobase_index(handler, CLUSTERED_INDEX)->table_name;

	if (!(stored->row = malloc(bytes)) ||
		!(stored->clone = innobase_clone(handler, name, &stored->memory)))
		return HA_ERR_OUT_OF_MEM;
	find_position(handler, row, bytes, stored);
	memcpy(stored->row, row, bytes); /* InnoDB does not fill the virtual columns */
	return read_by_clone(stored->clone, stored->row);
}

void
free_stored_row(StoredRow *stored)
{
	if (stored->clone)
	{
		close_handler(stored->clone);
		((Destructor *) stored->clone->methods[0])(stored->clone);
	}
	clear_memory_root(&stored->memory);
	free(stored->row);
}

/* By bytes, since a cascade also passes on a change that the collation ignores. */
static bool
differs(const KeyPart *part, const char *first, const char *second)
{
	const size_t bytes = part->stored_bytes - (part->null_bit != 0);

	if (is_null_in(first, part) || is_null_in(second, part))
		return is_null_in(first, part) != is_null_in(second, part);
	return memcmp(first + part->offset, second + part->offset, bytes) != 0;
}

/* A foreign key's columns are indexed. None is a blob, of which a row has only the address. */
bool
is_stale(const Table *table, const void *row, const StoredRow *stored)
{
	for (const Key *key = table->keys; key < end_of_keys(table); key++)
		for (const KeyPart *part = key->parts; part < key->parts + key->part_count; part++)
			if (!(key->flags & HA_MULTI_VALUED_KEY) && !(part->flags & HA_BLOB_PART) &&
				differs(part, row, stored->row))
				return true;
	return false;
}
