/*
 * The sync of the binlog, which makes a group of commits durable.
 *
 * MySQL syncs one group at a time. Where the storage nodes are far away, the sync therefore only
 * sends the WAL, and all that could reveal those commits waits for it instead:
 * - the commit stage, in the hook that semi-synchronous replication uses (plugin/commit_stage.c);
 * - a thread that has read them from the binlog, before it writes to a socket;
 * - the thread that synced, before it writes to a socket.
 */
#pragma once
#include "file_table.h"

/* Returns once all WAL is durable, or with `may_overlap` perhaps as soon as it is sent. */
void binlog_sync(const struct file *binlog, bool may_overlap);

/* Notes that this thread has read a binlog up to `end`. */
void binlog_note_read(const struct file *binlog, uint64_t end);

/* The WAL position that must be durable before this thread passes on what it has read, or 0. */
uint64_t binlog_read_position(void);
