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
	BUFFER_BYTES = 1024 * 1024 + 4096,	/* for a frame with the most log there is in one */
	LENGTH_BYTES = 4,
	BUCKETS = 65,				/* boreal/observability/histogram.py */
};

/* lending.py: _Lane. */
struct thread_state {
	struct append_state append;
	const uint8_t *volume;
	uint64_t volume_bytes;
	int64_t connection;
	int64_t stop;				/* an eventfd: readable once Python wants everything back */
	int64_t wakeup;				/* another one, which wakes Python */
	uint64_t watched;			/* Python looks at the log's growth by itself */
	uint64_t ended;				/* something came that is not ours to answer */
	uint64_t appends, writer_vdl, heard_ns;	/* all that was taken; the writer's latest */
	uint64_t sync_us, syncs[BUCKETS];	/* boreal.observability.histogram.Durations */
	uint8_t *received;			/* what is not dealt with */
	uint64_t received_bytes;
	pthread_t id;
};

static void
wake_python(struct thread_state *thread)
{
	uint64_t one = 1;

	(void) !write(thread->wakeup, &one, sizeof one);	/* it is readable already, if that fails */
}

static void
count(struct thread_state *thread)
{
	uint64_t us = thread->append.sync_ns / 1000;

	thread->syncs[us ? 64 - __builtin_clzll(us) : 0]++;
	thread->sync_us += us;
	__atomic_store_n(&thread->appends, thread->appends + 1, __ATOMIC_RELEASE);
	if (!__atomic_exchange_n(&thread->watched, 1, __ATOMIC_ACQ_REL))
		wake_python(thread);
}

/* Answer the frame that was received first. False: Python has to. */
static bool
answer(struct thread_state *thread, size_t frame_bytes)
{
	struct append_state before = thread->append;
	int length = keepalive(thread->volume, thread->volume_bytes, thread->received, frame_bytes, &thread->append);
	bool is_keepalive = length > 0;

	if (!is_keepalive)
		length = boreal_append(thread->volume, thread->volume_bytes, thread->received, frame_bytes,
							   &thread->append);
	if (length <= 0) {
		if (length < 0) {			/* as QuickAppend does when the disk failed */
			before.written = thread->append.written;
			before.zeroed = before.filled;
		}
		thread->append = before;
		return false;
	}
	thread->heard_ns = now_ns();
	if (thread->append.writer_vdl > thread->writer_vdl)
		thread->writer_vdl = thread->append.writer_vdl;
	if (!is_keepalive)
		count(thread);
	thread->received_bytes -= frame_bytes;
	memmove(thread->received, thread->received + frame_bytes, thread->received_bytes);
	/* It has one append under way, and took every answer before: there is room for a few bytes. */
	if (send(thread->connection, thread->append.answer, length, MSG_NOSIGNAL | MSG_DONTWAIT) != length)
		shutdown(thread->connection, SHUT_RDWR);
	return true;
}

static void *
serve(void *argument)
{
	struct thread_state *thread = argument;
	struct pollfd events[] = {
		{.fd = thread->connection, .events = POLLIN}, {.fd = thread->stop, .events = POLLIN}};

	for (;;) {
		ssize_t more;

		if (thread->received_bytes >= LENGTH_BYTES) {
			size_t frame_bytes = LENGTH_BYTES + (size_t) __builtin_bswap32(u32(thread->received));

			if (frame_bytes > BUFFER_BYTES)
				break;
			if (thread->received_bytes >= frame_bytes) {
				if (!answer(thread, frame_bytes))
					break;
				continue;
			}
		}
		if (poll(events, 2, -1) < 0 && errno != EINTR)
			break;
		if (events[1].revents)
			return NULL;
		more = recv(thread->connection, thread->received + thread->received_bytes,
					BUFFER_BYTES - thread->received_bytes, MSG_DONTWAIT);
		if (more > 0)
			thread->received_bytes += more;
		else if (more == 0 || (errno != EAGAIN && errno != EINTR))
			break;					/* the writer has gone: Python sees the same */
	}
	__atomic_store_n(&thread->ended, 1, __ATOMIC_RELEASE);
	wake_python(thread);
	return NULL;
}

/* Begin to serve. False: there is no room for a thread, and nothing was done. */
EXPORT bool
boreal_thread_start(struct thread_state *thread)
{
	sigset_t all, before;
	bool began;

	thread->received = malloc(BUFFER_BYTES);
	if (thread->received == NULL)
		return false;
	thread->received_bytes = 0;
	sigfillset(&all);				/* signals are for the threads that know what to do */
	pthread_sigmask(SIG_SETMASK, &all, &before);
	began = pthread_create(&thread->id, NULL, serve, thread) == 0;
	pthread_sigmask(SIG_SETMASK, &before, NULL);
	if (!began)
		free(thread->received);
	return began;
}

/* Serve no more. Returns once the append under way is done, and its answer sent. */
EXPORT void
boreal_thread_stop(struct thread_state *thread)
{
	uint64_t count = 1;

	(void) !write(thread->stop, &count, sizeof count);
	pthread_join(thread->id, NULL);
	(void) !read(thread->stop, &count, sizeof count);
}

/* Forget what was received, which the caller has taken over. */
EXPORT void
boreal_thread_release(struct thread_state *thread)
{
	free(thread->received);
	thread->received = NULL;
}
