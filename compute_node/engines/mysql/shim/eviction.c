#include "eviction.h"

#include <semaphore.h>

#include "local_file.h"
#include "page_client.h"
#include "pending_redo.h"
#include "wal.h"

enum {
	LOW_WATER_PERCENT = 90,
	RETRY_US = 250 * 1000,
};

static const char *directory;
static uint64_t limit;
static sem_t wakeup;
static bool is_awake;

bool
is_cache_below(int percent)
{
	return !limit ||
		   __atomic_load_n(&counters->cached_bytes, __ATOMIC_SEQ_CST) < limit / 100 * percent;
}

void
note_cache_growth(void)
{
	if (!is_cache_below(100) && !__atomic_exchange_n(&is_awake, true, __ATOMIC_SEQ_CST))
		sem_post(&wakeup);
}

/* A dirty page is written soon, and without its old content it would be logged whole. */
static uint64_t
without_dirty_pages(const struct file *file, uint64_t extent, uint64_t blocks)
{
	pending_lock();
	for (int bit = 0; file->kind == FILE_TABLESPACE && bit < EXTENT_BLOCKS; bit++)
		if (blocks >> bit & 1 && pending_has(file->space, extent * EXTENT_BLOCKS + bit))
			blocks &= ~(UINT64_C(1) << bit);
	pending_unlock();
	return blocks;
}

static bool
is_evictable(const struct file *file)
{
	return !file->removed && !file->is_read_directly &&
		   (file->kind != FILE_TABLESPACE || file->space != NO_SPACE);
}

/* Moves the file's clock hand to an extent with evictable blocks. False at the end of the file. */
static bool
find_extent(struct file *file, uint64_t stored_round)
{
	bool found;

	pthread_mutex_lock(&file->lock);
	while ((found = file->clock_hand < file->extent_count && is_evictable(file)) &&
		   !unchanged_blocks(file, file->clock_hand, stored_round))
		file->clock_hand++;
	pthread_mutex_unlock(&file->lock);
	return found;
}

/* Returns whether the hand has passed the whole file. */
static bool
evict_file(struct file *file, int fd, uint64_t stored_round)
{
	for (; find_extent(file, stored_round); file->clock_hand++)
	{
		const uint64_t extent = file->clock_hand;
		uint64_t blocks;

		if (is_cache_below(LOW_WATER_PERCENT))
			return false;
		pthread_rwlock_wrlock(&file->eviction_lock);
		pthread_mutex_lock(&file->lock);
		blocks = is_evictable(file) ? unchanged_blocks(file, extent, stored_round) : 0;
		punch_blocks(file, fd, extent, without_dirty_pages(file, extent, blocks));
		pthread_mutex_unlock(&file->lock);
		pthread_rwlock_unlock(&file->eviction_lock);
	}
	file->clock_hand = 0;
	return true;
}

/* Opens the file under the clock hand, which keeps it alive; -1 if it has nothing to evict. */
static int
open_at_hand(void)
{
	char path[PATH_MAX] = "";
	const struct file *file;

	file_table_lock();
	if ((file = file_at_hand()) && __atomic_load_n(&file->cached_blocks, __ATOMIC_RELAXED))
		snprintf(path, sizeof path, "%s/%s", directory, file->name);
	file_table_unlock();
	return *path ? open(path, O_RDWR | O_CLOEXEC) : -1;
}

/* At most one turn of the clock. Writes up to `stored_round` are readable from storage. */
static void
evict(uint64_t stored_round)
{
	for (size_t passed = 0, files = 0; passed <= files && !is_cache_below(LOW_WATER_PERCENT);)
	{
		const int fd = open_at_hand();
		struct file *file = descriptor_get(fd).file;
		const bool is_done = !file || evict_file(file, fd, stored_round);

		if (fd >= 0)
			close(fd);
		if (!is_done)
			return;
		file_table_lock();
		files = file_advance_hand();
		file_table_unlock();
		passed++;
	}
}

static void *
run_eviction(void *unused)
{
	for (uint64_t stored_round = 0;;)
	{
		if (sem_wait(&wakeup) < 0)
			continue;
		if (wal_attached())
		{
			const uint64_t round = end_write_round(), position = wal_position();

			wal_wait_durable(position);
			if (advance_read_point(position))
				stored_round = round;
		}
		evict(stored_round);
		if (!is_cache_below(100))
			usleep(RETRY_US);
		__atomic_store_n(&is_awake, false, __ATOMIC_SEQ_CST);
		note_cache_growth();
	}
	return unused;
}

void
eviction_start(const char *data_directory, uint64_t limit_bytes)
{
	directory = data_directory;
	sem_init(&wakeup, 0, 0);
	if ((limit = limit_bytes))
		start_thread(run_eviction, "boreal_evict");
}
