/* The state that the fast path works on: see append_fast_path.c. */
#ifndef BOREAL_APPEND_FAST_PATH_H
#define BOREAL_APPEND_FAST_PATH_H

#include "log.h"

/* Must match _APPEND_STATE (append_fast_path.py) and _AppendState (append_thread.py). */
struct append_state
{
	int64_t file;	/* its descriptor */
	uint64_t begin; /* the LSN of its first byte */
	uint64_t *sidecar, *shared;
	uint64_t epoch;
	uint64_t membership_epoch;			   /* the oldest that is accepted */
	uint64_t vdl;						   /* in and out: the segment's VDL */
	uint64_t max_lag;					   /* the index lag in bytes at which backpressure starts */
	uint64_t filled, written, zeroed, crc; /* as in SegmentFile; changed with the file */
	uint64_t writer_vdl;				   /* out: the request's VDL */
	uint64_t sync_ns;					   /* out */
	uint8_t answer[32];					   /* out */
	uint64_t data_at, data_bytes;		   /* out: where the WAL is in the frame */
};

EXPORT int boreal_append(const uint8_t *volume, size_t volume_bytes, const uint8_t *frame,
						 size_t frame_bytes, struct append_state *append);

/* Like boreal_append, for an empty append, which renews the writer's lease. */
int keepalive(const uint8_t *volume, size_t volume_bytes, const uint8_t *frame, size_t frame_bytes,
			  struct append_state *append);

uint64_t now_ns(void);

#endif
