/*
 * Fills holes from storage. A miss reads ahead when misses are sequential, or when its extent is
 * much in use. No block is fetched by two threads at once.
 */
#pragma once
#include "file_table.h"

/* These two need the file's `eviction_lock`, shared. */

/* With a full disk or cache, reads a missing page without storing it. False: use `fill_holes`. */
bool read_uncached(struct file *file, void *page, uint64_t offset, uint64_t length);

/* Fetches the holes in a range of bytes. False, with EIO, if storage did not deliver one. */
bool fill_holes(struct file *file, int fd, uint64_t offset, uint64_t length);

/* The same for a file that the caller has not opened. WHOLE_FILE also ends its eviction. */
#define WHOLE_FILE INT64_MAX
bool fill_path(const char *path, uint64_t offset, uint64_t length);
