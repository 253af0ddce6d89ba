/*
 * Keeps the cached blocks of tablespaces and binlogs within a limit. A thread turns them into holes
 * again, extent by extent, in the order of a clock hand.
 *
 * A block may become a hole if storage returns its content at the read point:
 *
 * - One that was only fetched is as it was while it was a hole.
 * - A writer logs each change before it writes the block. So a round takes the end of the WAL, has
 *   the agent advance the read point to there, and then treats earlier writes as fetched blocks. A
 *   later change is in a dirty page, which InnoDB writes before it reads the block again.
 * - A reader's writes exist nowhere else. They stay, and the agent starts over at the limit.
 *
 * Every read holds the file's `eviction_lock` from before it looks for holes until it has its
 * bytes. So it sees no punched block, and no fetch from before an eviction is stored after it.
 */
#pragma once
#include "file_table.h"

/* A limit of 0 is none. */
void eviction_start(const char *data_directory, uint64_t limit_bytes);

/* Whether the cache is below so many percent of its limit. */
bool is_cache_below(int percent);

/* Wakes the thread if the cache is past its limit. Any lock may be held. */
void note_cache_growth(void);
