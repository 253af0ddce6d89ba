#include "shared_prefetch_cache.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>

#include "invalidation.h"

struct cache_file
{
	uint64_t invalidations, lsn;
	uint32_t count, unused;
	struct page_tag tags[]; /* sorted; the pages follow at the next multiple of BLCKSZ */
};

static struct mapping
{
	uint64_t generation;
	const struct cache_file *file; /* NULL: there is none, or it cannot be mapped */
	size_t length;
} mappings[SHARED_CACHE_SLOTS];

static size_t
first_page_offset(uint32_t count)
{
	const size_t header = sizeof(struct cache_file) + count * sizeof(struct page_tag);

	return (header + BLCKSZ - 1) / BLCKSZ * BLCKSZ;
}

static void
remap(struct mapping *mapping, unsigned slot)
{
	char path[256];
	struct stat status;
	void *at;
	int fd;

	if (mapping->file)
		munmap((void *) mapping->file, mapping->length);
	mapping->file = NULL;
	snprintf(path, sizeof path, "%s.shelf-%u", page_socket.sun_path, slot);
	fd = NEXT(open)(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return;
	if (fstat(fd, &status) == 0 && (size_t) status.st_size >= sizeof(struct cache_file))
	{
		mapping->length = (size_t) status.st_size;
		at = mmap(NULL, mapping->length, PROT_READ, MAP_SHARED, fd, 0);
		if (at != MAP_FAILED)
			mapping->file = at;
	}
	NEXT(close)(fd);
}

static int
compare_tags(const void *one, const void *other)
{
	const uint32_t *left = one, *right = other;

	for (size_t word = 0; word < sizeof(struct page_tag) / sizeof *left; word++)
		if (left[word] != right[word])
			return left[word] < right[word] ? -1 : 1;
	return 0;
}

struct fetched_page
shared_cache_lookup(const struct page_tag *tag)
{
	const unsigned slot = tag->database % SHARED_CACHE_SLOTS;
	struct mapping *mapping = &mappings[slot];
	const struct cache_file *file;
	const struct page_tag *found;
	uint64_t generation;
	size_t offset;

	if (!invalidations)
		return (struct fetched_page){0};
	generation = __atomic_load_n(&invalidations->cache_generations[slot], __ATOMIC_ACQUIRE);
	if (mapping->generation != generation)
	{
		remap(mapping, slot);
		mapping->generation = generation;
	}
	file = mapping->file;
	if (!file || file->invalidations != invalidation_count() ||
		first_page_offset(file->count) + (size_t) file->count * BLCKSZ > mapping->length)
		return (struct fetched_page){0};
	found = bsearch(tag, file->tags, file->count, sizeof *tag, compare_tags);
	if (!found)
		return (struct fetched_page){0};
	offset = first_page_offset(file->count) + (size_t) (found - file->tags) * BLCKSZ;
	return (struct fetched_page){(const char *) file + offset, file->lsn};
}
