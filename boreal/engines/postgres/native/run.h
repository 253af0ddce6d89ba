/* How a storage node calls an engine's redo in C (boreal/engines/native_redo.py). */
#ifndef BOREAL_RUN_H
#define BOREAL_RUN_H

#include "log.h"

/* Reads the WAL files of an encrypted volume (storage_node/log/encrypted_file.c). */
struct decrypting_reader
{
	/*
	 * Read the WAL from `lsn` on, within its file, and return how many bytes. It gives `wanted`
	 * bytes if it can, and up to `room` if they are on a page that it had to decrypt anyway.
	 */
	size_t (*read)(const struct decrypting_reader *reader, int file, uint64_t lsn, uint8_t *to,
				   size_t wanted, size_t room);
};

/* The page being materialized, and the open WAL segment files. */
struct run
{
	uint32_t relation[3]; /* tablespace, database, relation */
	uint32_t fork, block;
	uint32_t log_count;
	const int32_t *logs;	 /* of consecutive segments; -1 for one that is not open */
	uint64_t segment, until; /* where the first begins; the LSN the page is wanted as of */
	uint64_t end;			 /* out: of the last record applied */
	uint32_t variant;		 /* of the record formats, where an engine has several */
	const struct decrypting_reader *reader; /* NULL: the files are plain */
};

/* The file of the segment that has this LSN, or -1. */
static inline int
log_at(const struct run *run, uint64_t lsn)
{
	const uint64_t number = (lsn - run->segment) / WAL_SEGMENT_BYTES;

	return number < run->log_count ? run->logs[number] : -1;
}

/*
 * Applies the records of a prefix of these index entries, and returns how many. The page is as of
 * the last of them, so it is unchanged after none.
 */
typedef size_t redo_function(uint8_t *page, struct run *run, const uint64_t *entries, size_t count);

/* Call an engine's redo, and check its result before the page is served or stored. */
static inline size_t
call_redo(redo_function *redo, uint8_t *page, struct run *run, const uint64_t *entries,
		  size_t count)
{
	const size_t done = redo(page, run, entries, count);

	CHECK_INVARIANT(done <= count, "redo applies only the records that it is given");
	CHECK_INVARIANT(!done || run->end <= run->until, "a page has no record that ends past its LSN");
	return done;
}

#endif
