/*
 * Page reads that bypass the agent. boreal/rpc/direct.py has the messages, pages/direct.py the
 * proof.
 *
 * Direct reads are best effort: on a refusal or a timeout the caller falls back to the agent, and
 * repeated failures back off exponentially.
 */
#pragma once
#include "common.h"

enum { MAX_LISTED_BLOCKS = 32 };

void direct_read_init(void);

/* Whether the next miss in this relation would be read directly. */
bool would_read_directly(const struct page_tag *tag);

/*
 * Reads `count` consecutive pages. Both functions need room for MAX_WINDOW in `pages`, and return
 * the LSN that the pages were read at, or 0 on failure.
 */
uint64_t direct_read_run(const struct page_tag *first, uint32_t count, bool parallel, char *pages);

/* Reads `first` and then the `count` - 1 blocks in `further`. */
uint64_t direct_read_list(const struct page_tag *first, const uint32_t *further, uint32_t count,
						  char *pages);
