/* How a storage node calls an engine's redo in C (boreal/engines/native_redo.py). */
#ifndef BOREAL_RUN_H
#define BOREAL_RUN_H

#include "log.h"

/* The page being materialized, and the open WAL segment file. */
struct run
{
	uint32_t relation[3]; /* tablespace, database, relation */
	uint32_t fork, block;
	int32_t log;
	uint64_t segment, until; /* where the file begins; the LSN the page is wanted as of */
	uint64_t end;			 /* out: of the last record applied */
};

/*
 * Applies the records of a prefix of these index entries, and returns how many. The page is as of
 * the last of them, so it is unchanged after none.
 */
typedef size_t redo_function(uint8_t *page, struct run *run, const uint64_t *entries, size_t count);

#endif
