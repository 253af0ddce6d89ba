/*
 * Invariant: the bytes of the binlog below `synced_size` are durable, unless a sync in the ring has
 * them. So are all earlier binlogs. test_mysql_shim_clients.py holds the VDL back, and looks for
 * the commits.
 */
#include "binlog_sync.h"

#include "wal.h"

enum { SYNCS = 64 };

struct sync
{
	uint64_t start;	   /* of the binlog's bytes that no earlier sync had */
	uint64_t position; /* of the WAL */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct sync syncs[SYNCS]; /* a ring of those that did not wait */
static uint64_t sync_count, synced_size;
static uint32_t synced_file;
static bool commit_stage_waits;

static __thread uint32_t read_file;
static __thread uint64_t read_end;

void
binlog_sync(const struct file *binlog, bool may_overlap)
{
	const uint64_t size = file_size(binlog); /* first: the WAL has these bytes by now */
	const uint64_t position = may_overlap ? wal_send() : wal_position();

	pthread_mutex_lock(&lock);
	if (may_overlap && commit_stage_waits && binlog->number == synced_file &&
		wal_is_durable(syncs[sync_count % SYNCS].position))
	{
		syncs[sync_count++ % SYNCS] = (struct sync){synced_size, position};
		synced_size = MAX(synced_size, size);
		pthread_mutex_unlock(&lock);
		wal_sync_before_reply(position);
		return;
	}
	pthread_mutex_unlock(&lock);
	wal_wait_durable(position);
	pthread_mutex_lock(&lock);
	if (sync_count == 0 || wal_is_durable(syncs[(sync_count - 1) % SYNCS].position))
	{
		synced_file = binlog->number;
		synced_size = size;
	}
	pthread_mutex_unlock(&lock);
}

void
binlog_note_read(const struct file *binlog, uint64_t end)
{
	read_file = binlog->number;
	read_end = end;
}

uint64_t
binlog_read_position(void)
{
	uint64_t position = 0;

	if (read_end == 0)
		return 0;
	pthread_mutex_lock(&lock);
	for (uint64_t age = 1; age <= MIN(sync_count, SYNCS) && read_file == synced_file; age++)
	{
		const struct sync *sync = &syncs[(sync_count - age) % SYNCS];

		if (sync->start < read_end)
		{
			position = sync->position;
			break;
		}
	}
	pthread_mutex_unlock(&lock);
	return position;
}

static void
await_syncs(void)
{
	uint64_t position;

	pthread_mutex_lock(&lock);
	position = syncs[(sync_count - 1) % SYNCS].position;
	pthread_mutex_unlock(&lock);
	wal_wait_durable(position);
}

/* For the plugin, which promises to call the result before each group commits in InnoDB. */
EXPORT void (*boreal_wait_in_commit_stage(void))(void)
{
	pthread_mutex_lock(&lock);
	commit_stage_waits = true;
	pthread_mutex_unlock(&lock);
	return await_syncs;
}
