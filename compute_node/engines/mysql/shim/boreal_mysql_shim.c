/*
 * A library that is LD_PRELOADed into a stock mysqld. It makes the data directory a cache of the
 * volume: changes go to the WAL, and holes are fetched from storage. This file starts it from what
 * `prepare` in __init__.py wrote. Without that, the shim does nothing.
 *
 * The modules, from the interposers down:
 *
 *	name_hooks		open, close, rename, unlink, mkdir, ...
 *	io_hooks		read, write, fsync, ftruncate, ...
 *	socket_hooks	listen, poll, accept, recv, send
 *	yield_hook		sched_yield
 *	handover		client connections passed by an endpoint
 *	lease			the writer's lease
 *	prefetch		the blocks that a start and a reader's applier need
 *	tablespace		the check of each flushed page
 *	plain_file		the binlog and other files that are logged as bytes
 *	binlog_sync		when a commit is durable, and who waits for that
 *	group_commit	how long commits wait for each other
 *	redo_capture	redo blocks to whole mini-transactions
 *	page_miss		filling holes; read-ahead
 *	eviction		the limit of the local copies
 *	local_file		the local copy and its holes
 *	file_table		files by name and by descriptor
 *	pending_redo	each page's redo since its last flush
 *	page_client		page requests to the agent
 *	wal, framing	the WAL, and waiting for the VDL
 *	names			which paths belong to the volume
 *	mysqld_symbols	mysqld's own functions
 */
#include "common.h"

#include "eviction.h"
#include "file_table.h"
#include "handover.h"
#include "lease.h"
#include "local_file.h"
#include "mysqld_symbols.h"
#include "page_client.h"
#include "pending_redo.h"
#include "prefetch.h"
#include "redo_capture.h"
#include "wal.h"

static const char START_VARIABLE[] = "BOREAL_MYSQL_SHIM";
static const uint32_t START_FORMAT = 2;

/* The start file is this, some paths, the files, and the ranges to prefetch. Strings end with 0. */
struct __attribute__((packed)) start_header
{
	uint32_t format, files, ranges, next_file;
	uint64_t end, last_record, system_id, redo_sn, cache_bytes;
};

/* Followed by the name. */
struct __attribute__((packed)) start_file
{
	uint32_t number, space;
	uint64_t size, hole_blocks;
};

/* Followed by the file's name. */
struct __attribute__((packed)) start_range
{
	uint32_t first, count;
};

static const char *
next_string(const char **cursor)
{
	const char *text = *cursor;

	*cursor += strlen(text) + 1;
	return text;
}

static void
add_files(const char **cursor, uint32_t count)
{
	while (count--)
	{
		const struct start_file *entry = (const struct start_file *) *cursor;
		struct file *file;

		*cursor += sizeof *entry;
		file = file_add(entry->number, next_string(cursor));
		if (!in_volume(file->kind))
			die("the volume has the file %s, which this version keeps locally", file->name);
		file->space = entry->space;
		file->size = entry->size;
		begin_with_holes(file, entry->hole_blocks);
		if (file->space != NO_SPACE)
			pending_add_space(file->space);
	}
}

static void
add_ranges(const char **cursor, uint32_t count)
{
	while (count--)
	{
		const struct start_range *range = (const struct start_range *) *cursor;

		*cursor += sizeof *range;
		prefetch_add(next_string(cursor), range->first, range->count);
	}
}

static void
start(const char *start_path)
{
	size_t length;
	const struct start_header *header = map_file(start_path, false, &length);
	const char *cursor = (const char *) (header + 1);
	const char *data_directory, *page_socket, *wal_socket;

	if (length < sizeof *header || header->format != START_FORMAT)
		die("%s was written by another version of Boreal", start_path);
	data_directory = next_string(&cursor);
	counters = map_file(next_string(&cursor), true, &length);
	page_socket = next_string(&cursor);
	wal_socket = next_string(&cursor);
	handover_init(next_string(&cursor));
	page_client_init(page_socket);
	mysqld_symbols_init();
	lease_init(page_socket);
	file_table_init(header->next_file);
	add_files(&cursor, header->files);
	add_ranges(&cursor, header->ranges);
	redo_capture_init(header->redo_sn);
	if (*wal_socket)
		wal_init(wal_socket, header->end, header->last_record, header->system_id);
	names_init(data_directory);
	eviction_start(data_directory, header->cache_bytes);
	prefetch_start(data_directory);
}

__attribute__((constructor)) static void
shim_init(void)
{
	const char *start_path = getenv(START_VARIABLE);

	if (!start_path)
		return;
	unsetenv(START_VARIABLE); /* a child process must not write the same WAL */
	start(start_path);
}

__attribute__((destructor)) static void
shim_exit(void)
{
	wal_wait_durable(wal_position());
}
