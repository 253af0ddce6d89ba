/*
 * Each page's redo since its last flush, for the check of the next one (tablespace.c).
 *
 * Invariant: storage's page is the local file's page with its pending redo applied, unless the
 * entry is marked as discarded. InnoDB flushes a page before a checkpoint passes its redo, so the
 * memory is bounded by innodb_redo_log_capacity.
 */
#pragma once
#include "common.h"

/* Held from adding records until they are logged, and while a flushed page is logged. */
void pending_lock(void);
void pending_unlock(void);

/* Needs the lock. `lsn` is InnoDB's LSN of the record's end. */
void pending_add(const struct redo_record *record, const uint8_t *bytes, uint32_t length,
				 uint64_t lsn);

/* Needs the lock. Applies a page's pending redo to `page`, and keeps it. */
bool pending_apply(uint32_t space, uint32_t number, uint8_t *page);

/* Needs the lock. Whether a page has redo since its last flush. */
bool pending_has(uint32_t space, uint32_t number);

/* Records of one page. */
struct page_redo
{
	struct buffer records;
	bool initializes; /* the page's earlier content does not matter */
	bool discarded;	  /* earlier records are missing: storage's page is unknown */
};

/* Removes and returns a page's redo up to `lsn`. The caller frees `records.bytes`. */
struct page_redo pending_take(uint32_t space, uint32_t number, uint64_t lsn);
bool page_redo_apply(const struct page_redo *redo, uint8_t *page);

/* Releases the redo below a checkpoint: its pages were dropped without a flush. */
void pending_checkpoint(uint64_t lsn);

void pending_add_space(uint32_t space);
void pending_forget_space(uint32_t space);
