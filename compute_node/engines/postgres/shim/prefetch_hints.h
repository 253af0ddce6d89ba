/*
 * Prefetch hints (posix_fadvise).
 *
 * A process without a direct connection passes its hints to the agent. One that has a connection
 * queues them. When a hinted page is missed, the pages hinted after it come in the same request,
 * because a request costs more than a dozen pages do.
 */
#pragma once
#include "common.h"

/* The block is missing locally and will be read soon. */
void add_hint(const struct page_tag *tag);

/* The page, if it came in an earlier batch that is not invalidated. */
struct fetched_page hinted_page_lookup(const struct page_tag *tag);

/* The page, if it was hinted and is best fetched in a batch. */
struct fetched_page fetch_hinted_batch(const struct page_tag *tag);
