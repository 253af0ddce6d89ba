/* The space on the instance's own disk, which the storage nodes may share. */
#pragma once

#include <stdbool.h>
#include <stdint.h>
#include <sys/statfs.h>

enum { MAX_HEADROOM_BYTES = 512 << 20 }; /* as in boreal/model/disk_space.py */

/* Whether the data directory's disk has `bytes` more than `percent` of its headroom. */
static inline bool
has_space(int percent, uint64_t bytes)
{
	struct statfs disk;
	uint64_t headroom;

	if (statfs(".", &disk) != 0 || disk.f_blocks == 0)
		return true;
	headroom = (uint64_t) disk.f_blocks * disk.f_frsize / 5;
	if (headroom > MAX_HEADROOM_BYTES)
		headroom = MAX_HEADROOM_BYTES;
	return (uint64_t) disk.f_bavail * disk.f_frsize >= headroom * percent / 100 + bytes;
}

/* Whether a fetched page may be stored. Reads alone must never make the disk count as full. */
static inline bool
has_space_for_cache(void)
{
	return has_space(125, 0);
}
