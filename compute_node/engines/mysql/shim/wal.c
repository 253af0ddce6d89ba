/*
 * Collects items into records, sends those to the agent, and waits for the VDL. items.h has the
 * format of items, and framing.c that of records. The agent answers with each VDL as 8 bytes.
 *
 * Invariants:
 * - Items are added only between `wal_begin` and `wal_end`, under `wal_lock`. So a record holds
 *   whole items, in the order of the changes.
 * - A thread waits only for WAL that is logged, and sends it first.
 * - The VDL never decreases.
 *
 * items.py is the reference for items. test_mysql_shim_files.py and test_mysql_shim_volume.py
 * compare the files that this WAL describes with the local ones.
 */
#include "wal.h"

#include <poll.h>
#include <sys/eventfd.h>

#include "framing.h"

enum {
	RMGR_XACT = 1, /* its record with info 0 is a commit */
	SEND_INTERVAL_MS = 25,
	SEND_THRESHOLD_BYTES = 128 * 1024,
};

static const int64_t POSTGRES_EPOCH_US = INT64_C(946684800000000);

static int agent = -1, timer_wakeup;

/* Sending blocks under this lock, which is how the agent throttles mysqld. */
static pthread_mutex_t wal_lock = PTHREAD_MUTEX_INITIALIZER;
static struct framer framer;
static struct buffer items; /* of the open record */
static enum wal_content items_content;
static bool timer_running, logged_since_tick, awaited_since_tick;

/* One of the threads that wait reads the socket, so a commit is not passed between threads. */
static pthread_mutex_t vdl_lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t vdl_read = PTHREAD_COND_INITIALIZER;
static bool reading_vdl;
static uint64_t vdl;

static __thread uint64_t reply_position;
static __thread bool is_logging; /* between wal_begin and wal_end */

static _Noreturn void
agent_gone(void)
{
	die("the agent closed the WAL socket: it has ended, or this writer is fenced");
}

bool
wal_attached(void)
{
	return agent >= 0;
}

static void
close_record(void)
{
	if (items.length > 0)
		frame_record(&framer, RMGR_MYSQL, items.bytes, items.length);
	buffer_consume(&items, items.length);
	items_content = WAL_METADATA;
}

static void
send_records(void)
{
	__atomic_store_n(&counters->wal_end, framer.at, __ATOMIC_RELAXED);
	if (!send_all(agent, framer.wal.bytes, framer.wal.length))
		agent_gone();
	buffer_consume(&framer.wal, framer.wal.length);
}

void
wal_begin(enum wal_content content)
{
	if (!wal_attached())
		return;
	pthread_mutex_lock(&wal_lock);
	is_logging = true;
	if (content == WAL_METADATA)
		return;
	if (items_content != content && items_content != WAL_METADATA)
		close_record();
	items_content = content;
}

void
wal_item(enum item_kind kind, const void *head, size_t head_length, const void *rest,
		 size_t rest_length)
{
	const struct __attribute__((packed))
	{
		uint8_t kind;
		uint32_t length;
	} header = {kind, head_length + rest_length};

	_Static_assert(sizeof header == ITEM_HEADER, "the layout of an item's header");
	if (!wal_attached())
		return;
	CHECK_INVARIANT(is_logging, "an item is added under the WAL's lock");
	buffer_append(&items, &header, sizeof header);
	buffer_append(&items, head, head_length);
	buffer_append(&items, rest, rest_length);
}

void
wal_end(void)
{
	if (!wal_attached())
		return;
	if (items.length >= RECORD_TARGET_BYTES)
		close_record();
	if (framer.wal.length >= SEND_THRESHOLD_BYTES)
		send_records();
	if (!timer_running)
		eventfd_write(timer_wakeup, 1);
	timer_running = logged_since_tick = true;
	is_logging = false;
	pthread_mutex_unlock(&wal_lock);
}

void
wal_log(enum wal_content content, enum item_kind kind, const void *head, size_t head_length,
		const void *rest, size_t rest_length)
{
	const size_t limit = content == WAL_REDO ? REDO_RECORD_BYTES : RECORD_TARGET_BYTES * 3 / 2;

	wal_begin(content);
	if (wal_attached() && items.length + rest_length > limit)
	{
		close_record();
		items_content = content;
	}
	wal_item(kind, head, head_length, rest, rest_length);
	wal_end();
}

void
wal_log_time(void)
{
	int64_t time_us;

	if (!wal_attached())
		return;
	wal_begin(WAL_METADATA);
	close_record();
	time_us = clock_ns(CLOCK_REALTIME) / 1000 - POSTGRES_EPOCH_US;
	frame_record(&framer, RMGR_XACT, &time_us, sizeof time_us);
	wal_end();
}

uint64_t
wal_position(void)
{
	uint64_t position;

	if (!wal_attached())
		return 0;
	pthread_mutex_lock(&wal_lock);
	close_record();
	position = framer.at;
	pthread_mutex_unlock(&wal_lock);
	return position;
}

uint64_t
wal_send(void)
{
	uint64_t position;

	pthread_mutex_lock(&wal_lock);
	close_record();
	send_records();
	position = framer.at;
	awaited_since_tick = true;
	pthread_mutex_unlock(&wal_lock);
	return position;
}

bool
wal_is_durable(uint64_t position)
{
	return position <= __atomic_load_n(&vdl, __ATOMIC_ACQUIRE);
}

/* The newest VDL in the socket, or 0. */
static uint64_t
receive_vdl(int flags)
{
	uint64_t values[512];
	const ssize_t got = NEXT(recv)(agent, values, sizeof values, flags);
	const size_t missing = -got % sizeof *values;

	if (got < 0 && (errno == EINTR || errno == EAGAIN))
		return 0;
	if (got <= 0 || !receive_all(agent, (char *) values + got, missing))
		agent_gone();
	return values[(got - 1) / sizeof *values];
}

/* With `vdl_lock`, which it releases meanwhile. */
static void
advance_vdl(int flags)
{
	uint64_t received;

	reading_vdl = true;
	pthread_mutex_unlock(&vdl_lock);
	received = receive_vdl(flags);
	pthread_mutex_lock(&vdl_lock);
	reading_vdl = false;
	__atomic_store_n(&vdl, MAX(vdl, received), __ATOMIC_RELEASE);
	pthread_cond_broadcast(&vdl_read);
}

void
wal_wait_durable(uint64_t position)
{
	int64_t began_ns;

	if (wal_is_durable(position))
		return;
	began_ns = clock_ns(CLOCK_MONOTONIC);
	pthread_mutex_lock(&wal_lock);
	CHECK_INVARIANT(position <= framer.at, "a thread waits only for WAL that is logged");
	send_records();
	awaited_since_tick = true;
	pthread_mutex_unlock(&wal_lock);
	pthread_mutex_lock(&vdl_lock);
	while (vdl < position)
		if (reading_vdl)
			pthread_cond_wait(&vdl_read, &vdl_lock);
		else
			advance_vdl(0);
	pthread_mutex_unlock(&vdl_lock);
	COUNT(durable_waits, 1);
	COUNT(durable_wait_ns, clock_ns(CLOCK_MONOTONIC) - began_ns);
}

void
wal_sync_before_reply(uint64_t position)
{
	reply_position = position;
}

void
wal_wait_before_reply(int fd, uint64_t position)
{
	int type;
	socklen_t length = sizeof type;

	position = MAX(position, reply_position);
	if (!wal_is_durable(position) && getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &length) == 0)
		wal_wait_durable(position);
}

/* Sends what nobody has waited for. Returns whether another tick must follow. */
static bool
tick(void)
{
	bool again;

	pthread_mutex_lock(&wal_lock);
	/* Between commits it would be a group of its own, for which the next commit has to wait. */
	if (!awaited_since_tick)
	{
		close_record();
		send_records();
	}
	again = timer_running = logged_since_tick || awaited_since_tick;
	logged_since_tick = awaited_since_tick = false;
	pthread_mutex_unlock(&wal_lock);

	/* Nobody else may want the answers, and they must not pile up at the agent. */
	pthread_mutex_lock(&vdl_lock);
	if (!reading_vdl)
		advance_vdl(MSG_DONTWAIT);
	pthread_mutex_unlock(&vdl_lock);
	return again;
}

static void *
run_timer(void *unused)
{
	struct pollfd events[] = {{.fd = agent, .events = POLLRDHUP},
							  {.fd = timer_wakeup, .events = POLLIN}};
	eventfd_t wakeups;

	for (bool running = false;;)
	{
		const int ready = NEXT(poll)(events, 2, running ? SEND_INTERVAL_MS : -1);

		if (ready > 0 && events[0].revents)
			agent_gone();
		if (ready > 0)
			running = eventfd_read(timer_wakeup, &wakeups) == 0;
		else if (ready == 0)
			running = tick();
	}
	return unused;
}

void
wal_init(const char *socket_path, uint64_t end, uint64_t last_record, uint64_t system_id)
{
	framer = (struct framer){.at = end, .previous = last_record, .system_id = system_id};
	vdl = counters->wal_end = end;
	if ((timer_wakeup = eventfd(0, EFD_CLOEXEC)) < 0 || (agent = connect_to(socket_path)) < 0)
		die("cannot connect to the agent at %s: %m", socket_path);
	start_thread(run_timer, "boreal_wal");
}
