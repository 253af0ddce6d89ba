/*
 * The append thread: serves a writer's connection while only fast-path appends and keepalives
 * arrive, so that a commit does not wait for the Python interpreter.
 *
 * Python hands over the connection and the last WAL file, and can stop the thread between two
 * appends. On any other request the thread stops by itself and returns the unhandled bytes.
 *
 * It stores nothing itself: append_fast_path.c has the formats and their invariants. Its own
 * invariant is that each frame is either applied and answered here, or returned whole.
 * test_append_thread.py and test_c_threads.py compare its WAL with Python's.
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
#include "channel.h"

enum {
	BUFFER_BYTES = 1024 * 1024 + 4096, /* holds the largest frame */
	LENGTH_BYTES = 4,
	BUCKETS = 65, /* boreal/observability/histogram.py */
};

/* Must match _ThreadState (append_thread.py). */
struct thread_state
{
	struct append_state append;
	const uint8_t *volume;
	uint64_t volume_bytes;
	struct channel connection;
	int64_t stop;							/* eventfd: Python asks the thread to stop */
	int64_t wakeup;							/* eventfd: the thread wakes Python */
	uint64_t watched;						/* Python is polling, so no wakeup is needed */
	uint64_t ended;							/* stopped at a request that Python must handle */
	uint64_t appends, writer_vdl, heard_ns; /* counter; the writer's latest */
	uint64_t sync_us, syncs[BUCKETS];		/* boreal.observability.histogram.Durations */
	uint8_t *received;						/* unhandled bytes */
	uint64_t received_bytes;
	pthread_t id;
};

static void
wake_python(struct thread_state *thread)
{
	uint64_t one = 1;

	(void) !write(thread->wakeup, &one, sizeof one); /* it is readable already, if that fails */
}

/* Set a word that only this thread writes, and that Python reads meanwhile. */
static void
store(uint64_t *word, uint64_t value)
{
	__atomic_store_n(word, value, __ATOMIC_RELEASE);
}

static void
count(struct thread_state *thread)
{
	uint64_t us = thread->append.sync_ns / 1000;
	uint64_t *bucket = &thread->syncs[us ? 64 - __builtin_clzll(us) : 0];

	store(bucket, *bucket + 1);
	store(&thread->sync_us, thread->sync_us + us);
	store(&thread->appends, thread->appends + 1);
	__atomic_thread_fence(__ATOMIC_SEQ_CST); /* pairs with that of `arm_wakeup` */
	if (!__atomic_load_n(&thread->watched, __ATOMIC_RELAXED) &&
		!__atomic_exchange_n(&thread->watched, 1, __ATOMIC_RELAXED))
		wake_python(thread);
}

/* Apply one frame, and return the length of `append.answer`. 0: Python must handle it. */
static int
apply(struct thread_state *thread, const uint8_t *frame, size_t frame_bytes)
{
	int length =
		keepalive(thread->volume, thread->volume_bytes, frame, frame_bytes, &thread->append);
	bool is_keepalive = length > 0;

	if (!is_keepalive)
		length = boreal_append(thread->volume, thread->volume_bytes, frame, frame_bytes,
							   &thread->append);
	if (length == 0)
		return 0;
	if (thread->append.writer_vdl > thread->writer_vdl)
		store(&thread->writer_vdl, thread->append.writer_vdl);
	store(&thread->heard_ns, now_ns()); /* last: it alone announces a keepalive's VDL */
	if (!is_keepalive)
		count(thread);
	return length;
}

/* Handle the first buffered frame. False: Python must handle it. */
static bool
answer(struct thread_state *thread, size_t frame_bytes)
{
	int length = apply(thread, thread->received, frame_bytes);

	if (length == 0)
		return false;
	thread->received_bytes -= frame_bytes;
	memmove(thread->received, thread->received + frame_bytes, thread->received_bytes);
	/* A writer has few appends in flight, so their responses fit into the socket. */
	if (boreal_channel_write(&thread->connection, thread->append.answer, length) != length)
		shutdown(thread->connection.socket, SHUT_RDWR);
	return true;
}

static void *
serve(void *argument)
{
	struct thread_state *thread = argument;
	struct pollfd events[] = {{.fd = thread->connection.socket, .events = POLLIN},
							  {.fd = thread->stop, .events = POLLIN}};
	ssize_t more = 1;

	for (;;)
	{
		const bool has_pending = more > 0 && boreal_channel_has_pending(&thread->connection);

		if (thread->received_bytes >= LENGTH_BYTES)
		{
			size_t frame_bytes = LENGTH_BYTES + (size_t) __builtin_bswap32(u32(thread->received));

			if (frame_bytes > BUFFER_BYTES)
				break;
			if (thread->received_bytes >= frame_bytes)
			{
				if (!answer(thread, frame_bytes))
					break;
				continue;
			}
		}
		if (poll(events, 2, has_pending ? 0 : -1) < 0 && errno != EINTR)
			break;
		if (events[1].revents)
			return NULL;
		more = boreal_channel_read(&thread->connection, thread->received + thread->received_bytes,
								   BUFFER_BYTES - thread->received_bytes);
		if (more == CHANNEL_ENDED)
			break; /* Python will see that too */
		thread->received_bytes += more;
	}
	store(&thread->ended, 1);
	wake_python(thread);
	return NULL;
}

/* Start the thread. False if it cannot be created; nothing was changed then. */
EXPORT bool
boreal_thread_start(struct thread_state *thread)
{
	sigset_t all, before;
	bool began;

	thread->received = malloc(BUFFER_BYTES);
	if (thread->received == NULL)
		return false;
	thread->received_bytes = 0;
	sigfillset(&all); /* leave signals to the Python threads */
	pthread_sigmask(SIG_SETMASK, &all, &before);
	began = pthread_create(&thread->id, NULL, serve, thread) == 0;
	pthread_sigmask(SIG_SETMASK, &before, NULL);
	if (!began)
		free(thread->received);
	return began;
}

/* Stop the thread. Returns once the current append is done and answered. */
EXPORT void
boreal_thread_stop(struct thread_state *thread)
{
	uint64_t count = 1;

	(void) !write(thread->stop, &count, sizeof count);
	pthread_join(thread->id, NULL);
	(void) !read(thread->stop, &count, sizeof count);
}

/* Free the receive buffer, which the caller has copied. */
EXPORT void
boreal_thread_release(struct thread_state *thread)
{
	free(thread->received);
	thread->received = NULL;
}
