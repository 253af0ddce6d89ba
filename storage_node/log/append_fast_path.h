/* What an ordinary append works on: see quick_append.c. */
#ifndef BOREAL_APPEND_FAST_PATH_H
#define BOREAL_APPEND_FAST_PATH_H

#include "log.h"

/* quick_append.py: _PLACE. */
struct append_state {
	int64_t file;				/* its descriptor */
	uint64_t begin;				/* the LSN of its first byte */
	uint64_t *sidecar, *shared;
	uint64_t epoch;
	uint64_t vdl;				/* changed to what the segment knows then */
	uint64_t max_lag;			/* of the index, in bytes: then the writer is to be held up */
	uint64_t filled, written, zeroed, crc;	/* as in SegmentFile; changed with the file */
	uint64_t writer_vdl;			/* out: the writer's own */
	uint64_t sync_ns;			/* out */
	uint8_t answer[32];			/* out */
	uint64_t data_at, data_bytes;	/* out, of `boreal_parse_append`: where in the frame the log is */
};

EXPORT int boreal_append(const uint8_t *volume, size_t volume_bytes, const uint8_t *frame,
						 size_t frame_bytes, struct append_state *append);

/* The same for an append that brings no log, only word that the writer lives. */
int keepalive(const uint8_t *volume, size_t volume_bytes, const uint8_t *frame, size_t frame_bytes,
		  struct append_state *append);

uint64_t now_ns(void);

#endif
