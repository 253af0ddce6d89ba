/*
 * The commit thread: takes the database server's WAL, sends it to the storage nodes, counts their
 * acknowledgements and releases the commits, all without the Python interpreter.
 *
 * It handles the steady state only. A function here returns false at any other event, such as an
 * error from a node or a closed connection. The thread then ends, and leaves the bytes that it did
 * not handle for Python (commit_thread.py).
 *
 * It does not parse the WAL. That passes through a ring (`struct wal`), and leaves in frames
 * (boreal/rpc/frames.py) with an AppendRequest (proto/storage.proto).
 *
 * Invariants:
 * - The ring is written only up to `limit`, which Python never lowers. So no WAL is overwritten
 *   that is not durable, or that Python may read.
 * - A node is sent only WAL that is in the ring, and without a gap.
 * - The VDL only rises, to an SCL that a majority has reached, and never past the received WAL.
 *
 * wal_buffer.py, outbox.py and `DurabilityTracker` are the reference. test_commit_thread.py
 * switches between them and the thread at random, and test_c_threads.py gives both the same
 * recorded exchanges.
 */
#define _GNU_SOURCE
#include "commit_thread.h"

#include <endian.h>
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "invariant.h"

#define EXPORT __attribute__((visibility("default")))
#define NEVER UINT64_MAX

enum { LENGTH_BYTES = 4, WRITE_IO_BYTES = 4096 }; /* frames.py, group_commit.py */

/* Field numbers with their wire types, of proto/storage.proto. */
enum { VARINT = 0, BYTES = 2 };
enum {
	REQUEST_START = 2 << 3 | VARINT,
	REQUEST_DATA = 3 << 3 | BYTES,
	REQUEST_VDL = 4 << 3 | VARINT,
	RESPONSE_ACK = 1 << 3 | BYTES,
	ACK_SCL = 1 << 3 | VARINT,
};

/* PostgreSQL's "Streaming Replication Protocol". The sizes include the CopyData header. */
enum { COPY_DATA = 'd', XLOG_DATA = 'w', KEEPALIVE = 'k', STANDBY_STATUS = 'r' };
enum { COPY_LENGTH_AT = 1, XLOG_DATA_START_AT = 6 };
enum { COPY_HEADER = 5, XLOG_DATA_HEADER = 30, KEEPALIVE_BYTES = 23, STATUS_BYTES = 39 };
enum { UNIX_TO_POSTGRES_S = 946684800 };

/*
 * Sequentially consistent, because the thread stores `vdl` and then loads `wakeup_lsn`, and Python
 * does the reverse. One of the two must see the other's store, or a VDL would go unnoticed.
 */
static uint64_t
load(const uint64_t *shared)
{
	return __atomic_load_n(shared, __ATOMIC_SEQ_CST);
}

static void
store(uint64_t *shared, uint64_t value)
{
	__atomic_store_n(shared, value, __ATOMIC_SEQ_CST);
}

static uint64_t
min(uint64_t one, uint64_t other)
{
	return one < other ? one : other;
}

static uint64_t
max(uint64_t one, uint64_t other)
{
	return one > other ? one : other;
}

static uint64_t
clock_ns(clockid_t clock)
{
	struct timespec now;

	clock_gettime(clock, &now);
	return (uint64_t) now.tv_sec * 1000000000 + (uint64_t) now.tv_nsec;
}

static uint64_t
get_big_endian(const uint8_t *at, size_t bytes)
{
	uint64_t value = 0;

	while (bytes--)
		value = value << 8 | *at++;
	return value;
}

static uint8_t *
put_big_endian(uint8_t *at, uint64_t value, size_t bytes)
{
	while (bytes--)
		*at++ = (uint8_t) (value >> 8 * bytes);
	return at;
}

static uint8_t *
put_field(uint8_t *at, uint8_t tag, uint64_t value)
{
	for (*at++ = tag; value > 0x7F; value >>= 7)
		*at++ = (uint8_t) (value | 0x80);
	*at++ = (uint8_t) value;
	return at;
}

static void
observe(struct histogram *histogram, uint64_t value)
{
	const int bits = 64 - __builtin_clzll(value | 1);
	const uint64_t shift = bits > BUCKET_BITS ? (uint64_t) bits - BUCKET_BITS : 0;

	histogram->counts[min((shift << (BUCKET_BITS - 1)) + (value >> shift), BUCKETS - 1)]++;
	histogram->sum += value;
}

static void
enqueue(struct queue *queue, uint64_t start, uint64_t end)
{
	CHECK_INVARIANT(queue->count < MAX_IN_FLIGHT, "a queue has room for what is in flight");
	queue->spans[queue->count++] = (struct span){start, end, clock_ns(CLOCK_MONOTONIC)};
}

static struct span
dequeue(struct queue *queue)
{
	const struct span oldest = queue->spans[0];

	memmove(queue->spans, queue->spans + 1, --queue->count * sizeof *queue->spans);
	return oldest;
}

static void
signal_event(int64_t event)
{
	const uint64_t one = 1;

	(void) !write((int) event, &one, sizeof one); /* it is readable already, if that fails */
}

static void
clear_event(int64_t event)
{
	uint64_t count;

	(void) !read((int) event, &count, sizeof count);
}

/* --- the database server ---------------------------------------------------------------------- */

static void
append_wal(struct wal *wal, const uint8_t *data, size_t bytes)
{
	const size_t at = wal->end % wal->capacity_bytes;
	const size_t until_wrap = min(bytes, wal->capacity_bytes - at);

	CHECK_INVARIANT(wal->end + bytes <= load(&wal->limit),
					"the ring is written only within its reserved room");
	memcpy(wal->ring + at, data, until_wrap);
	memcpy(wal->ring, data + until_wrap, bytes - until_wrap);
	store(&wal->end, wal->end + bytes);
	if (wal->end - wal->start > wal->capacity_bytes)
		wal->start = wal->end - wal->capacity_bytes;
}

/* Tell the server the VDL, which releases the commits up to it. */
static bool
acknowledge(const struct commit_thread *thread)
{
	const struct source *source = &thread->source;
	uint8_t message[STATUS_BYTES], *at = message;

	if (source->is_walsender)
	{
		const uint64_t now_us = clock_ns(CLOCK_REALTIME) / 1000 - UNIX_TO_POSTGRES_S * 1000000ull;

		*at++ = COPY_DATA;
		at = put_big_endian(at, STATUS_BYTES - 1, LENGTH_BYTES);
		*at++ = STANDBY_STATUS;
		at = put_big_endian(at, thread->vdl, 8); /* written */
		at = put_big_endian(at, thread->vdl, 8); /* flushed */
		at = put_big_endian(at, min(thread->vdl, load(&source->applied)), 8);
		at = put_big_endian(at, now_us, 8);
		*at++ = false; /* no reply is requested */
	}
	else
		at = mempcpy(at, &(uint64_t){htole64(thread->vdl)}, sizeof(uint64_t));
	/* A Unix socket takes a message this small whole or not at all. */
	return boreal_channel_write(&source->channel, message, (size_t) (at - message)) == at - message;
}

static bool
handle_walsender_message(struct commit_thread *thread, const uint8_t *message, size_t bytes)
{
	if (bytes == KEEPALIVE_BYTES && message[COPY_HEADER] == KEEPALIVE)
		return !message[KEEPALIVE_BYTES - 1] || acknowledge(thread);
	if (bytes < XLOG_DATA_HEADER || message[COPY_HEADER] != XLOG_DATA ||
		get_big_endian(message + XLOG_DATA_START_AT, 8) != thread->wal.end)
		return false;
	append_wal(&thread->wal, message + XLOG_DATA_HEADER, bytes - XLOG_DATA_HEADER);
	return true;
}

/* Handle the whole messages that were received, and keep the rest. */
static bool
handle_walsender_messages(struct commit_thread *thread)
{
	struct source *source = &thread->source;
	const uint8_t *at = source->received;
	bool is_steady = true;

	while (is_steady && source->received_bytes >= COPY_HEADER)
	{
		const size_t bytes = 1 + get_big_endian(at + COPY_LENGTH_AT, LENGTH_BYTES);

		is_steady = at[0] == COPY_DATA && bytes <= RECEIVED_BYTES;
		if (!is_steady || bytes > source->received_bytes)
			break;
		if ((is_steady = handle_walsender_message(thread, at, bytes)))
		{
			at += bytes;
			source->received_bytes -= bytes;
		}
	}
	memmove(source->received, at, source->received_bytes);
	return is_steady;
}

/* Whether the WAL buffer takes whatever one `receive_wal` may bring. */
static bool
has_room(const struct wal *wal)
{
	return wal->end + RECEIVED_BYTES <= load(&wal->limit);
}

static bool
receive_wal(struct commit_thread *thread)
{
	struct source *source = &thread->source;
	const uint64_t before = thread->wal.end;
	const ssize_t more =
		boreal_channel_read(&source->channel, source->received + source->received_bytes,
							RECEIVED_BYTES - source->received_bytes);
	bool is_steady = true;

	if (more == CHANNEL_ENDED)
		return false;
	if (source->is_walsender)
	{
		source->received_bytes += (size_t) more;
		is_steady = handle_walsender_messages(thread);
	}
	else
		append_wal(&thread->wal, source->received, (size_t) more);
	if (thread->wal.end > before && thread->arrivals.count < MAX_IN_FLIGHT)
		enqueue(&thread->arrivals, before, thread->wal.end);
	return is_steady;
}

/* --- the storage nodes ------------------------------------------------------------------------ */

static bool
write_frame(struct link *link)
{
	const ssize_t written = boreal_channel_write(&link->channel, link->frame + link->unsent_at,
												 link->frame_bytes - link->unsent_at);

	if (written == CHANNEL_ENDED)
		return false;
	link->unsent_at += (size_t) written;
	return true;
}

/* Where a node's next append begins. */
static uint64_t
sent_end(const struct link *link)
{
	const struct queue *sent = &link->in_flight;

	return sent->count ? max(link->scl, sent->spans[sent->count - 1].end) : link->scl;
}

/* Whether a node lacks released WAL, and may be sent it now (StorageLink.kick). */
static bool
takes_append(const struct commit_thread *thread, const struct link *link)
{
	const uint64_t unacknowledged = sent_end(link) - link->scl;

	if (link->channel.socket < 0 || link->unsent_at < link->frame_bytes ||
		sent_end(link) >= thread->groups.end)
		return false;
	if (!link->may_overlap)
		return link->in_flight.count == 0;
	return link->in_flight.count < MAX_IN_FLIGHT &&
		   unacknowledged < (thread->groups.interval_ns ? MAX_UNACKNOWLEDGED_BYTES : 1);
}

/* Send a node the released WAL that it lacks, up to one append; or first an empty one. */
static bool
send_append(struct commit_thread *thread, struct link *link)
{
	const struct wal *wal = &thread->wal;
	const uint64_t start = sent_end(link);
	const bool is_probe =
		link->wants_probe && link->may_overlap && link->in_flight.count + 1 < MAX_IN_FLIGHT;
	const size_t bytes = is_probe ? 0 : min(thread->groups.end - start, MAX_APPEND_BYTES);
	const size_t from = start % wal->capacity_bytes;
	const size_t until_wrap = min(bytes, wal->capacity_bytes - from);
	uint8_t *at = link->frame + LENGTH_BYTES;

	if (start < wal->start)
		return false; /* it has to catch up from its peers */
	CHECK_INVARIANT(start < thread->groups.end && thread->groups.end <= wal->end,
					"only received WAL is sent");
	at = mempcpy(at, thread->header, thread->header_bytes);
	at = put_field(at, REQUEST_START, start);
	at = put_field(at, REQUEST_VDL, thread->vdl);
	at = put_field(at, REQUEST_DATA, bytes);
	at = mempcpy(at, wal->ring + from, until_wrap);
	at = mempcpy(at, wal->ring, bytes - until_wrap);
	link->unsent_at = 0;
	link->frame_bytes = (size_t) (at - link->frame);
	put_big_endian(link->frame, link->frame_bytes - LENGTH_BYTES, LENGTH_BYTES);

	enqueue(&link->in_flight, start, start + bytes); /* first: the lease counts from here */
	link->sent_vdl = thread->vdl;
	if (is_probe)
		link->wants_probe = false;
	else
	{
		link->batches++;
		link->shipped_bytes += bytes;
		observe(&thread->batch_bytes, bytes);
	}
	return write_frame(link);
}

/* Parse an AppendResponse that has an SCL and nothing else. */
static bool
parse_ack(const uint8_t *at, size_t bytes, uint64_t *scl)
{
	enum { HEAD_BYTES = 3, MAX_VARINT_BYTES = 9 };

	if (bytes <= HEAD_BYTES || bytes > HEAD_BYTES + MAX_VARINT_BYTES || at[0] != RESPONSE_ACK ||
		at[1] != bytes - 2 || at[2] != ACK_SCL)
		return false;
	*scl = 0;
	for (size_t number = HEAD_BYTES; number < bytes; number++)
	{
		if ((at[number] < 0x80) != (number == bytes - 1))
			return false;
		*scl |= (uint64_t) (at[number] & 0x7F) << 7 * (number - HEAD_BYTES);
	}
	return true;
}

/* Count the first received response, which answers the oldest append in flight. */
static bool
count_ack(const struct commit_thread *thread, struct link *link, size_t bytes)
{
	const bool is_sent = link->in_flight.count > (link->unsent_at < link->frame_bytes);
	struct span sent;
	uint64_t scl;

	if (!is_sent || !parse_ack(link->response + LENGTH_BYTES, bytes - LENGTH_BYTES, &scl) ||
		scl < max(link->scl, link->in_flight.spans[0].end) || scl > thread->wal.end)
		return false;
	sent = dequeue(&link->in_flight);
	link->heard_ns = clock_ns(CLOCK_MONOTONIC);
	if (sent.start < sent.end)
	{
		observe(&link->acks_us, (link->heard_ns - sent.at_ns) / 1000);
		link->may_overlap |= link->in_flight.count == 0;
	}
	else
		link->round_trip_ns = link->heard_ns - sent.at_ns;
	link->response_bytes -= bytes;
	memmove(link->response, link->response + bytes, link->response_bytes);
	store(&link->contact_ns, sent.at_ns);
	store(&link->scl, scl);
	return true;
}

static bool
receive_acks(const struct commit_thread *thread, struct link *link)
{
	const ssize_t more = boreal_channel_read(&link->channel, link->response + link->response_bytes,
											 RESPONSE_BYTES - link->response_bytes);

	if (more == CHANNEL_ENDED)
		return false;
	link->response_bytes += (size_t) more;
	while (link->response_bytes >= LENGTH_BYTES)
	{
		const uint64_t bytes = LENGTH_BYTES + get_big_endian(link->response, LENGTH_BYTES);

		if (link->response_bytes < bytes)
			return bytes <= RESPONSE_BYTES / MAX_IN_FLIGHT;
		if (!count_ack(thread, link, bytes))
			return false;
	}
	return true;
}

/* --- the quorum ------------------------------------------------------------------------------- */

/* The highest SCL that a write quorum has reached, as in DurabilityTracker. */
static uint64_t
quorum_scl(const struct commit_thread *thread)
{
	uint64_t highest = 0;

	for (size_t candidate = 0; candidate < thread->link_count; candidate++)
	{
		const uint64_t scl = thread->links[candidate].scl;
		size_t holders = 0;

		for (size_t other = 0; other < thread->link_count; other++)
			holders += thread->links[other].scl >= scl;
		if (holders >= thread->quorum && scl > highest)
			highest = scl;
	}
	return highest;
}

static void
count_durable(struct commit_thread *thread)
{
	struct groups *groups = &thread->groups;
	const uint64_t now_ns = clock_ns(CLOCK_MONOTONIC);

	while (groups->in_flight.count && groups->in_flight.spans[0].end <= thread->vdl)
	{
		groups->durable++;
		groups->took_ns += now_ns - min(dequeue(&groups->in_flight).at_ns, now_ns);
	}
	while (thread->arrivals.count && thread->arrivals.spans[0].end <= thread->vdl)
		observe(&thread->commits_us, (now_ns - dequeue(&thread->arrivals).at_ns) / 1000);
}

static bool
advance_vdl(struct commit_thread *thread)
{
	const uint64_t vdl = quorum_scl(thread);
	bool is_acknowledged;

	if (vdl <= thread->vdl)
		return true;
	CHECK_INVARIANT(vdl <= thread->wal.end, "only received WAL becomes durable");
	/* Published first, so that nothing which follows from a commit can see an older VDL. */
	store(&thread->vdl, vdl);
	if (thread->source.durable)
		store(thread->source.durable, vdl);
	is_acknowledged = acknowledge(thread);
	count_durable(thread);
	if (vdl >= load(&thread->wakeup_lsn) || (thread->source.urgent && load(thread->source.urgent)))
		signal_event(thread->wakeup);
	return is_acknowledged;
}

/* The time until the pending WAL is released as a group, or NEVER (group_commit.py). */
static uint64_t
until_next_group_ns(const struct commit_thread *thread)
{
	const struct groups *groups = &thread->groups;
	const uint64_t count = groups->in_flight.count;
	uint64_t due_ns;

	if (groups->end == thread->wal.end)
		return NEVER;
	if (count == 0)
		return 0;
	if (groups->interval_ns == 0 || count == MAX_IN_FLIGHT)
		return NEVER;
	due_ns = groups->in_flight.spans[count - 1].at_ns + groups->interval_ns;
	return due_ns - min(due_ns, clock_ns(CLOCK_MONOTONIC));
}

static void
release_group(struct commit_thread *thread)
{
	struct groups *groups = &thread->groups;
	const uint64_t bytes = thread->wal.end - groups->end;

	enqueue(&groups->in_flight, groups->end, thread->wal.end);
	groups->end += bytes;
	groups->write_ios += (bytes + WRITE_IO_BYTES - 1) / WRITE_IO_BYTES;
	groups->sent_bytes += bytes;
}

/* --- the loop --------------------------------------------------------------------------------- */

enum { STOP, SOURCE, FIRST_LINK }; /* places in the array for ppoll() */

static bool
wait_for_events(const struct commit_thread *thread, struct pollfd *events)
{
	const bool takes_wal = has_room(&thread->wal);
	const uint64_t wait_ns = until_next_group_ns(thread);
	const struct timespec timeout = {wait_ns / 1000000000, wait_ns % 1000000000};

	/* With no append to wait for, nothing would wake the thread once Python raises the limit. */
	if (!takes_wal && thread->vdl == thread->wal.end)
		return false;
	events[STOP] = (struct pollfd){.fd = (int) thread->stop, .events = POLLIN};
	events[SOURCE] = (struct pollfd){.fd = takes_wal ? (int) thread->source.channel.socket : -1,
									 .events = POLLIN};
	for (size_t number = 0; number < thread->link_count; number++)
	{
		const struct link *link = &thread->links[number];

		/* All acknowledgements fit into `response`, so OpenSSL never holds one back. */
		events[FIRST_LINK + number] = (struct pollfd){
			.fd = (int) link->channel.socket,
			.events = link->unsent_at < link->frame_bytes ? POLLIN | POLLOUT : POLLIN,
		};
	}
	return ppoll(events, FIRST_LINK + thread->link_count, wait_ns == NEVER ? NULL : &timeout,
				 NULL) >= 0 ||
		   errno == EINTR;
}

static bool
handle_events(struct commit_thread *thread, const struct pollfd *events)
{
	for (size_t number = 0; number < thread->link_count; number++)
	{
		struct link *link = &thread->links[number];
		const short happened = events[FIRST_LINK + number].revents;

		if ((happened & POLLOUT && !write_frame(link)) ||
			(happened & ~POLLOUT && !receive_acks(thread, link)))
			return false;
	}
	/* The VDL first: commits wait for it, and the next appends carry it. */
	if (!advance_vdl(thread) || (events[SOURCE].revents && !receive_wal(thread)))
		return false;
	if (until_next_group_ns(thread) == 0)
		release_group(thread);
	for (size_t number = 0; number < thread->link_count; number++)
		while (takes_append(thread, &thread->links[number]))
			if (!send_append(thread, &thread->links[number]))
				return false;
	return true;
}

static void *
serve(void *argument)
{
	struct commit_thread *thread = argument;
	struct pollfd events[FIRST_LINK + MAX_LINKS];

	while (wait_for_events(thread, events) && !events[STOP].revents &&
		   handle_events(thread, events))
		continue;
	store(&thread->ended, true);
	signal_event(thread->wakeup);
	return NULL;
}

/* False if the thread cannot be created; nothing was changed then. */
EXPORT bool
boreal_commit_start(struct commit_thread *thread)
{
	sigset_t all, before;
	bool began;

	CHECK_INVARIANT(thread->link_count <= MAX_LINKS && 2 * thread->quorum > thread->link_count,
					"a write quorum is a majority of the storage nodes");
	sigfillset(&all); /* leave signals to the Python threads */
	pthread_sigmask(SIG_SETMASK, &all, &before);
	began = pthread_create(&thread->id, NULL, serve, thread) == 0;
	pthread_sigmask(SIG_SETMASK, &before, NULL);
	return began;
}

/* Returns once the thread has ended. The thread blocks in nothing but ppoll(). */
EXPORT void
boreal_commit_stop(struct commit_thread *thread)
{
	signal_event(thread->stop);
	pthread_join(thread->id, NULL);
}

/* Copy the shared fields. A later end, or a later VDL from `wakeup_lsn` on, signals again. */
EXPORT void
boreal_commit_poll(struct commit_thread *thread, struct progress *progress)
{
	clear_event(thread->wakeup);
	/* In the reverse order of their causes. */
	progress->ended = load(&thread->ended);
	progress->vdl = load(&thread->vdl);
	for (size_t number = 0; number < thread->link_count; number++)
	{
		progress->scls[number] = load(&thread->links[number].scl);
		progress->contacts_ns[number] = load(&thread->links[number].contact_ns);
	}
	progress->end = load(&thread->wal.end);
}

/* Set the shared fields that Python owns. */
EXPORT void
boreal_commit_store(struct commit_thread *thread, uint64_t limit, uint64_t applied,
					uint64_t wakeup_lsn)
{
	store(&thread->wal.limit, limit);
	store(&thread->source.applied, applied);
	store(&thread->wakeup_lsn, wakeup_lsn);
}
