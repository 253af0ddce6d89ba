/*
 * Sets binlog_group_commit_sync_delay, so that concurrent commits share a write to the storage
 * nodes. The agent cannot do that, because MySQL closes a group before the sync that sends it.
 */
#pragma once
#include "file_table.h"

/* Call it for each write to the binlog. */
void group_commit_arrive(void);

/* Syncs a group (binlog_sync.h), and sets the delay of the next. */
void group_commit_sync(const struct file *binlog);
