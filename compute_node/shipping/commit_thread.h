/* The state of the commit thread (commit_thread.c). Must match commit_thread_state.py. */
#ifndef BOREAL_COMMIT_THREAD_H
#define BOREAL_COMMIT_THREAD_H

#include <pthread.h>

#include "channel.h"

enum {
	MAX_LINKS = 6,
	MAX_APPEND_BYTES = 1024 * 1024, /* boreal/rpc/frames.py */
	MAX_IN_FLIGHT = 64,
	MAX_UNACKNOWLEDGED_BYTES = 4 * MAX_APPEND_BYTES,
	RESPONSE_BYTES = 16 * MAX_IN_FLIGHT, /* holds the acknowledgements of all appends in flight */
	RECEIVED_BYTES = 256 * 1024,		 /* a walsender's message has at most 128 KiB of WAL */
	BUCKET_BITS = 5,					 /* latency.py */
	BUCKETS = 34 << (BUCKET_BITS - 1),
};

struct histogram
{
	uint64_t sum;
	uint32_t counts[BUCKETS];
};

/* A range of the WAL, and when it was sent or has arrived. */
struct span
{
	uint64_t start, end, at_ns;
};

struct queue
{
	uint64_t count;
	struct span spans[MAX_IN_FLIGHT]; /* oldest first */
};

/* One storage node, as in StorageLink. It answers its appends in order. */
struct link
{
	struct channel channel;	  /* its socket is -1 if Python keeps the link; the SCL counts anyway */
	uint64_t scl, contact_ns; /* shared */
	uint64_t heard_ns;
	uint64_t round_trip_ns; /* of the last empty append; 0 if none was answered */
	uint64_t may_overlap, wants_probe;
	uint64_t sent_vdl;
	struct queue in_flight;
	uint8_t *frame;
	uint64_t unsent_at, frame_bytes; /* the socket has taken `frame` up to `unsent_at` */
	uint8_t response[RESPONSE_BYTES];
	uint64_t response_bytes;
	uint64_t batches, shipped_bytes;
	struct histogram acks_us;
};

/* The database server's connection: WAL arrives on it, and the VDL is sent back. */
struct source
{
	struct channel channel;
	uint64_t is_walsender; /* else it sends bare WAL, and takes the VDL as one 64-bit word */
	uint64_t applied;	   /* shared: the readers' replay LSN, for remote_apply commits */
	uint64_t *durable;	   /* a word that gets the VDL before the server does; may be NULL */
	uint64_t *urgent;	   /* unless this word is 0, `wakeup_lsn` is ignored; may be NULL */
	uint8_t *received;	   /* RECEIVED_BYTES, of which the first are not handled yet */
	uint64_t received_bytes;
};

/* As in WalBuffer: the byte of an LSN is at that LSN modulo the capacity. */
struct wal
{
	uint8_t *ring;
	uint64_t capacity_bytes, start;
	uint64_t end;	/* shared */
	uint64_t limit; /* shared: WAL past it would overwrite what Python may read */
};

/* As in GroupCommit. */
struct groups
{
	uint64_t end, interval_ns;
	struct queue in_flight;
	uint64_t write_ios, sent_bytes, durable, took_ns;
};

/*
 * While the thread runs it owns all of this, and Python uses only the fields marked "shared",
 * through boreal_commit_poll and boreal_commit_store.
 */
struct commit_thread
{
	int64_t stop;		 /* eventfd: Python asks the thread to stop */
	int64_t wakeup;		 /* eventfd: the VDL has advanced, or the thread has ended */
	uint64_t vdl;		 /* shared */
	uint64_t ended;		 /* shared: it has stopped at an event that Python must handle */
	uint64_t wakeup_lsn; /* shared: a lower VDL does not signal `wakeup` */
	uint64_t quorum, link_count;
	const uint8_t *header; /* the fields that are the same in every AppendRequest */
	uint64_t header_bytes;
	struct source source;
	struct wal wal;
	struct groups groups;
	struct link links[MAX_LINKS];
	struct queue arrivals; /* of WAL that is not durable yet, as in CommitLatency */
	struct histogram commits_us, batch_bytes;
	pthread_t id;
};

/* A copy of the shared fields. The SCLs prove at least `vdl`, and none is past `end`. */
struct progress
{
	uint64_t ended, vdl, end;
	uint64_t scls[MAX_LINKS], contacts_ns[MAX_LINKS];
};

#endif
