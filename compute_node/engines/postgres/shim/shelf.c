/*
 * Pages that nobody has to ask for: the agent puts a database's small relations into a file, which
 * every PostgreSQL process maps. CREATE DATABASE would ask for them 360 times; on a busy machine each
 * answer takes two turns on a processor.
 *
 * compute_node/engines/postgres/pages/shared_prefetch_cache.py writes them and documents the format. A shelf is never changed, only
 * replaced, and its pages are used only while the losses are those under which they were fetched.
 */
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>

#include "shim.h"

enum { PAGE_BYTES = 8192 };

struct shelf {
	uint64_t losses;
	uint32_t count, unused;
	struct page_name names[];	/* ascending; their pages follow, from the next page boundary on */
};

/* What this process has mapped of each place, and the number it had there. */
static struct {
	uint64_t number;
	const struct shelf *shelf;	/* NULL: none, or it cannot be had */
	size_t length;
} mapped[SHELVES];

static size_t
first_page(uint32_t count)
{
	size_t names = sizeof(struct shelf) + count * sizeof(struct page_name);

	return (names + PAGE_BYTES - 1) / PAGE_BYTES * PAGE_BYTES;
}

static void
map(const char *socket_path, unsigned place)
{
	char path[256];
	struct stat status;
	void *at;
	int fd;

	if (mapped[place].shelf)
		munmap((void *) mapped[place].shelf, mapped[place].length);
	mapped[place].shelf = NULL;
	snprintf(path, sizeof path, "%s.shelf-%u", socket_path, place);
	fd = NEXT(open)(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return;
	if (fstat(fd, &status) == 0 && (size_t) status.st_size >= sizeof(struct shelf)) {
		mapped[place].length = (size_t) status.st_size;
		at = mmap(NULL, mapped[place].length, PROT_READ, MAP_SHARED, fd, 0);
		if (at != MAP_FAILED)
			mapped[place].shelf = at;
	}
	NEXT(close)(fd);
}

static int
compare(const void *one, const void *other)
{
	const uint32_t *left = one, *right = other;

	for (size_t word = 0; word < sizeof(struct page_name) / sizeof *left; word++)
		if (left[word] != right[word])
			return left[word] < right[word] ? -1 : 1;
	return 0;
}

const char *
shelved_page(const char *socket_path, const uint64_t *numbers, uint64_t losses,
			 const struct page_name *name)
{
	const unsigned place = name->database % SHELVES;
	const uint64_t number = __atomic_load_n(&numbers[place], __ATOMIC_ACQUIRE);
	const struct shelf *shelf;
	const struct page_name *found;

	if (mapped[place].number != number) {
		map(socket_path, place);
		mapped[place].number = number;
	}
	shelf = mapped[place].shelf;
	if (!shelf || shelf->losses != losses
		|| first_page(shelf->count) + (size_t) shelf->count * PAGE_BYTES > mapped[place].length)
		return NULL;
	found = bsearch(name, shelf->names, shelf->count, sizeof *name, compare);
	return found ? (const char *) shelf + first_page(shelf->count)
			+ (size_t) (found - shelf->names) * PAGE_BYTES : NULL;
}
