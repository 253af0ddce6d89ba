/*
 * A file's local copy. At a start it is sparse, and each block is a hole that stands for storage's
 * block. A block stops being a hole when it is fetched or overwritten, until it is evicted.
 */
#pragma once
#include "file_table.h"

bool is_hole(const struct file *file, uint64_t block);

/* At the start and the end of a file's life. */
void begin_with_holes(struct file *file, uint64_t blocks);
void free_extents(struct file *file);

/* These need the file's lock. They exit on failure: the WAL already has the change. */
void write_locally(struct file *file, int fd, const void *bytes, size_t length, uint64_t offset);
void fill_locally(struct file *file, int fd, uint64_t block, const uint8_t *fetched);
void resize_file(struct file *file, int fd, uint64_t size); /* also logs it */

/* Writes belong to numbered rounds, from 1. This begins another, and returns the one that ended. */
uint64_t end_write_round(void);

/*
 * These need the file's lock, and take or return a bit for each block of an extent. Unchanged are
 * the cached blocks that were not written after `stored_round`.
 */
uint64_t unchanged_blocks(struct file *file, uint64_t extent, uint64_t stored_round);
void punch_blocks(struct file *file, int fd, uint64_t extent, uint64_t blocks);

/*
 * Counts written bytes, and starts the file's writeback every few MiB. The kernel would write
 * hundreds at once, and stall a storage node on the same disk. It may block: hold no lock.
 */
void pace_writeback(struct file *file, int fd, uint64_t length);
