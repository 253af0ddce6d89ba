/*
 * Keeps the first WAL segment of a new timeline sparse.
 *
 * A promotion copies the last segment and fills it up to its end (XLogFileCopy, xlog.c), whatever
 * wal_init_zero says. That would cost every start of a writer up to 16 MiB. It means to write
 * zeros, but repeats the last page. No two pages of WAL are equal: each has its own address.
 */
#pragma once
#include "common.h"

void wal_copy_on_open(int fd, const char *path, int flags);
void wal_copy_on_close(int fd);

/* Appends a hole if this repeats the last page of such a copy. Otherwise false: write it. */
bool wal_copy_append_hole(int fd, const void *buffer, size_t length);
