/* What the shim's parts share. */
#ifndef BOREAL_SHIM_H
#define BOREAL_SHIM_H

#include <dlfcn.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/types.h>
#include <time.h>
#include <unistd.h>

#define EXPORT __attribute__((visibility("default")))

/* The function of that name that PostgreSQL would have called without us. */
#define NEXT(name) ({ \
	static __typeof__(&name) next; \
	if (!next) next = (__typeof__(&name)) dlsym(RTLD_NEXT, #name); \
	next; })

/* Only while PostgreSQL starts, or where going on would spoil its files. */
static inline void
die(const char *why)
{
	dprintf(STDERR_FILENO, "boreal shim: %s\n", why);
	_exit(2);
}

static inline int64_t
monotonic_ns(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (int64_t) now.tv_sec * 1000000000 + now.tv_nsec;
}

static inline int64_t
now_ms(void)
{
	return monotonic_ns() / 1000000;
}

enum { SHELVES = 8 };

struct page_name {
	uint32_t tablespace, database, relation, fork, block;
};

/*
 * That page, if it is on the shelf of its database and was fetched under this count of losses; else
 * NULL. `numbers` are SHELVES words, one of which changes when a shelf does (shelf.c).
 */
const char *shelved_page(const char *socket_path, const uint64_t *numbers, uint64_t losses,
						 const struct page_name *name);

/* The file SOCKET.SUFFIX, shared by the agent and all processes; NULL if there is none. */
void *map_beside(const char *socket_path, const char *suffix, size_t length);

/* Bound the processor time of the processes to come, if the agent has a budget (throttle.c). */
void start_throttle(const char *socket_path);

/* Keep the account of writes in the file beside this socket, if there is one (kept.c). */
void map_writes(const char *socket_path);

/* Relation files are about to hold what rests on the log up to here. */
void files_reach(uint64_t lsn);

/* pwrite() to a relation file. One that is broken off stays in the account. */
ssize_t counted_write(int fd, const void *buffer, size_t length, off_t offset);

/* If it is a B-tree's leaf, take back what a former life marked as dead there. */
void revive_index_tuples(void *page);

/* PostgreSQL closes a file descriptor (connections.c). */
void connection_closed(int fd);

/* Find PostgreSQL's interrupts; false if this version lacks one (waiting.c). */
bool find_interrupts(void);

/* Whether this process replays the log. */
bool replays_log(void);

/* Wait until the agent has sent something; false with errno if it is not waited for any more. Where
 * PostgreSQL `may_end` what waits, that is so once it wants to: ECANCELED. */
bool wait_for_agent(int agent, bool may_end);

/* Whether PostgreSQL wants to end the query or the session that waits here. */
bool is_unwanted(void);

/* Whether this process works for a user, holds no lightweight lock, and is not to end. */
bool may_be_held_up(void);

/* Let it: comes back only if it can't do so here (false), or goes on after all. */
bool goes_on_after_interrupts(void);

/* Whether it is a connection over TCP: the agent's own are not (connections.c). */
bool is_client(int fd);

/* Up to here the volume's log is durable, as a writer's agent tells (connections.c). */
uint64_t durable_lsn(void);

struct wal_segment {
	uint32_t timeline;
	uint64_t number;
};

/* Whether this process is about to decode that file: a segment of the log (decoding.c). */
bool is_decoded(const char *path, int flags, struct wal_segment *segment);

/* A file was opened. */
void log_opened(int fd, const char *path, int flags);

/* Wait until what is about to be read may be decoded; false with errno if that will not be. */
bool may_read_log(int fd, off_t offset, size_t length);

/* Whether this process sends somebody the log, or changes decoded from it. */
bool sends_log(void);

/* Before anything is sent: the same for what a subscription's process tells its publisher. */
bool may_confirm(void);

/* recv(), of what the peer meant (tls.c). */
ssize_t tls_recv(int fd, void *buffer, size_t length, int flags);

#endif
