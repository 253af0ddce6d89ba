/*
 * A database's small relations, prefetched by the agent into a file that every process maps.
 * CREATE DATABASE would otherwise make 360 requests, each with two context switches.
 *
 * pages/shared_prefetch_cache.py writes the files and documents the format. A file is replaced,
 * never changed, and is valid only under the invalidation count that it records.
 */
#pragma once
#include "common.h"

struct fetched_page shared_cache_lookup(const struct page_tag *tag);
