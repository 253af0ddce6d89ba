#include "prefetch.h"

#include "disk_space.h"
#include "eviction.h"
#include "page_miss.h"

enum { PREFETCH_THREADS = 4 };

struct range
{
	const char *name;
	uint32_t first, count;
};

static const char *directory;
static struct buffer ranges;
static size_t taken;

void
prefetch_add(const char *name, uint32_t first, uint32_t count)
{
	const struct range range = {name, first, count};

	buffer_append(&ranges, &range, sizeof range);
	COUNT(ranges_to_prefetch, 1);
}

static void *
run_prefetch(void *unused)
{
	char path[PATH_MAX];

	for (size_t at;
		 (at = __atomic_fetch_add(&taken, sizeof(struct range), __ATOMIC_RELAXED)) < ranges.length;)
	{
		const struct range *range = (const struct range *) (ranges.bytes + at);

		/* It may fail, for example because mysqld has removed the file by now. */
		snprintf(path, sizeof path, "%s/%s", directory, range->name);
		if (has_space_for_cache() && is_cache_below(80))
			fill_path(path, (uint64_t) range->first * BLOCK_BYTES,
					  (uint64_t) range->count * BLOCK_BYTES);
		COUNT(ranges_to_prefetch, -1);
	}
	return unused;
}

void
prefetch_start(const char *data_directory)
{
	directory = data_directory;
	for (int thread = 0; ranges.length > 0 && thread < PREFETCH_THREADS; thread++)
		start_thread(run_prefetch, "boreal_prefetch");
}
