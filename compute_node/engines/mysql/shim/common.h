/* Types and helpers used by all modules of the shim. Include it first. */
#pragma once

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "invariant.h"
#include "items.h"
#include "redo.h"

#define EXPORT __attribute__((visibility("default")))

/* libc's function of that name. The shim's own calls use it to bypass the interposers. */
#define NEXT(name)                                                                                 \
	({                                                                                             \
		static __typeof__(&name) next;                                                             \
		__typeof__(&name) found = __atomic_load_n(&next, __ATOMIC_RELAXED);                        \
		if (!found)                                                                                \
		{                                                                                          \
			found = (__typeof__(&name)) dlsym(RTLD_NEXT, #name);                                   \
			__atomic_store_n(&next, found, __ATOMIC_RELAXED);                                      \
		}                                                                                          \
		found;                                                                                     \
	})

#define MIN(a, b) ((a) < (b) ? (a) : (b))
#define MAX(a, b) ((a) > (b) ? (a) : (b))

enum {
	BLOCK_BYTES = INNODB_PAGE_BYTES,
	EXTENT_BLOCKS = 64,
	HEADER_BLOCKS = 4, /* InnoDB reads so many blocks of every tablespace at its start */
};

/* Shared with the agent, which reads them as `Counts` in __init__.py. */
struct counters
{
	uint64_t wal_end, redo_bytes, file_bytes, durable_waits, durable_wait_ns;
	uint64_t pages_flushed, pages_logged, pending_redo_bytes;
	uint64_t page_misses, pages_fetched, fetch_ns, fetch_failures, ranges_to_prefetch;
	uint64_t cached_bytes, changed_bytes, evicted_bytes;
};

extern struct counters *counters;

#define COUNT(name, amount) __atomic_fetch_add(&counters->name, amount, __ATOMIC_RELAXED)

/* Exits at once, which the volume survives like any crash. */
_Noreturn void die(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* Logs that the shim does not allow something, sets errno and returns -1. */
int refuse(const char *what, const char *name);

/* Memory from these is never NULL. `allocate` zeroes it. */
void *allocate(size_t size);
void *reallocate(void *memory, size_t size);

struct buffer
{
	uint8_t *bytes;
	size_t length, capacity;
};

void buffer_append(struct buffer *buffer, const void *bytes, size_t length);

/* Removes the first bytes. An empty buffer gives unusually large memory back. */
void buffer_consume(struct buffer *buffer, size_t length);

int64_t clock_ns(clockid_t clock);

/* Maps a whole file of the agent's. */
void *map_file(const char *path, bool writable, size_t *length);

struct sockaddr_un unix_address(const char *path);

/* A connection to a Unix socket, or -1. */
int connect_to(const char *path);
bool send_all(int fd, const void *bytes, size_t length);
bool receive_all(int fd, void *bytes, size_t length);

/* Starts a thread that takes none of mysqld's signals. */
void start_thread(void *(*run)(void *), const char *name);

static inline bool
is_zeros(const uint8_t *bytes, size_t length)
{
	return bytes[0] == 0 && memcmp(bytes, bytes + 1, length - 1) == 0;
}

/* InnoDB's integers are big-endian. */
static inline uint64_t
big_endian(const uint8_t *bytes, int length)
{
	uint64_t value = 0;

	while (length--)
		value = value << 8 | *bytes++;
	return value;
}
