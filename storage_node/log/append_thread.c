/*
 * A writer's connection, served by a thread of its own for as long as nothing but ordinary appends
 * and greetings come. A commit waits for four nodes, so it waits for no interpreter here.
 *
 * Python lends a segment's file and its writer's connection, and may want both back at any moment:
 * between two appends, then. What is not ordinary comes back by itself, with what was received.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "append_fast_path.h"

enum {
	ROOM = 1024 * 1024 + 4096,	/* for a frame with the most log there is in one */
	LENGTH_BYTES = 4,
	WIDTHS = 65,				/* boreal/observability/histogram.py */
};

/* lending.py: _Lane. */
struct lane {
	struct place place;
	const uint8_t *volume;
	uint64_t volume_bytes;
	int64_t connection;
	int64_t wanted;				/* an eventfd: readable once Python wants everything back */
	int64_t told;				/* another one, which wakes Python */
	uint64_t watched;			/* Python looks at the log's growth by itself */
	uint64_t ended;				/* something came that is not ours to answer */
	uint64_t appends, told_vdl, heard_ns;	/* all that was taken; the writer's latest */
	uint64_t sync_us, syncs[WIDTHS];	/* boreal.observability.histogram.Durations */
	uint8_t *received;			/* what is not dealt with */
	uint64_t received_bytes;
	pthread_t thread;
};

static void
tell(struct lane *lane)
{
	uint64_t one = 1;

	(void) !write(lane->told, &one, sizeof one);	/* it is readable already, if that fails */
}

static void
count(struct lane *lane)
{
	uint64_t us = lane->place.sync_ns / 1000;

	lane->syncs[us ? 64 - __builtin_clzll(us) : 0]++;
	lane->sync_us += us;
	__atomic_store_n(&lane->appends, lane->appends + 1, __ATOMIC_RELEASE);
	if (!__atomic_exchange_n(&lane->watched, 1, __ATOMIC_ACQ_REL))
		tell(lane);
}

/* Answer the frame that was received first. False: Python has to. */
static bool
answer(struct lane *lane, size_t frame_bytes)
{
	struct place before = lane->place;
	int length = greet(lane->volume, lane->volume_bytes, lane->received, frame_bytes, &lane->place);
	bool greeted = length > 0;

	if (!greeted)
		length = boreal_append(lane->volume, lane->volume_bytes, lane->received, frame_bytes,
							   &lane->place);
	if (length <= 0) {
		if (length < 0) {			/* as QuickAppend does when the disk failed */
			before.written = lane->place.written;
			before.zeroed = before.filled;
		}
		lane->place = before;
		return false;
	}
	lane->heard_ns = now_ns();
	if (lane->place.told_vdl > lane->told_vdl)
		lane->told_vdl = lane->place.told_vdl;
	if (!greeted)
		count(lane);
	lane->received_bytes -= frame_bytes;
	memmove(lane->received, lane->received + frame_bytes, lane->received_bytes);
	/* It has one append under way, and took every answer before: there is room for a few bytes. */
	if (send(lane->connection, lane->place.answer, length, MSG_NOSIGNAL | MSG_DONTWAIT) != length)
		shutdown(lane->connection, SHUT_RDWR);
	return true;
}

static void *
serve(void *argument)
{
	struct lane *lane = argument;
	struct pollfd events[] = {
		{.fd = lane->connection, .events = POLLIN}, {.fd = lane->wanted, .events = POLLIN}};

	for (;;) {
		ssize_t more;

		if (lane->received_bytes >= LENGTH_BYTES) {
			size_t frame_bytes = LENGTH_BYTES + (size_t) __builtin_bswap32(u32(lane->received));

			if (frame_bytes > ROOM)
				break;
			if (lane->received_bytes >= frame_bytes) {
				if (!answer(lane, frame_bytes))
					break;
				continue;
			}
		}
		if (poll(events, 2, -1) < 0 && errno != EINTR)
			break;
		if (events[1].revents)
			return NULL;
		more = recv(lane->connection, lane->received + lane->received_bytes,
					ROOM - lane->received_bytes, MSG_DONTWAIT);
		if (more > 0)
			lane->received_bytes += more;
		else if (more == 0 || (errno != EAGAIN && errno != EINTR))
			break;					/* the writer has gone: Python sees the same */
	}
	__atomic_store_n(&lane->ended, 1, __ATOMIC_RELEASE);
	tell(lane);
	return NULL;
}

/* Begin to serve. False: there is no room for a thread, and nothing was done. */
EXPORT bool
boreal_lend(struct lane *lane)
{
	sigset_t all, before;
	bool began;

	lane->received = malloc(ROOM);
	if (lane->received == NULL)
		return false;
	lane->received_bytes = 0;
	sigfillset(&all);				/* signals are for the threads that know what to do */
	pthread_sigmask(SIG_SETMASK, &all, &before);
	began = pthread_create(&lane->thread, NULL, serve, lane) == 0;
	pthread_sigmask(SIG_SETMASK, &before, NULL);
	if (!began)
		free(lane->received);
	return began;
}

/* Serve no more. Returns once the append under way is done, and its answer sent. */
EXPORT void
boreal_recall(struct lane *lane)
{
	uint64_t count = 1;

	(void) !write(lane->wanted, &count, sizeof count);
	pthread_join(lane->thread, NULL);
	(void) !read(lane->wanted, &count, sizeof count);
}

/* Forget what was received, which the caller has taken over. */
EXPORT void
boreal_release(struct lane *lane)
{
	free(lane->received);
	lane->received = NULL;
}
