/*
 * The startup process's view of the sparse relation files: their sizes and their holes.
 *
 * No descriptor is kept, so a dropped or recreated file needs no care. A remembered hole stays one
 * through truncations, drops and evictions. Only a write ends it, and the shim counts those.
 */
#include "redo_skip.h"

#include <fcntl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "catalog/pg_tablespace_d.h"
#include "common/relpath.h"
#include "storage/bufpage.h"
#include "storage/smgr.h"

StaticAssertDecl(RELSEG_SIZE % WRITE_RUN_BLOCKS == 0, "a run must lie within one segment");

/* The known holes among WRITE_RUN_BLOCKS blocks. It has the same slot as their write counter. */
typedef struct
{
	RelFileLocator locator;
	BlockNumber first;
	uint32 writes; /* the counter, read before the file was examined */
	uint8 holes[WRITE_RUN_BLOCKS / BITS_PER_BYTE];
} Run;

static Run runs[WRITE_COUNTERS];

/* shim/cache_reuse.h. Weak, because the extension also loads without the shim, and skips nothing.
 */
extern PGDLLEXPORT void boreal_note_file_change(void) __attribute__((weak));

/* Allocates nothing, so it cannot fail under a lock. */
static void
segment_path(const DecodedBkpBlock *block, char path[static MAXPGPATH])
{
	const RelFileLocator *locator = &block->rlocator;
	const BlockNumber segment = block->blkno / RELSEG_SIZE;
	const int length = locator->spcOid == GLOBALTABLESPACE_OID
						   ? sprintf(path, "global/%u", locator->relNumber)
						   : sprintf(path, "base/%u/%u", locator->dbOid, locator->relNumber);

	if (segment > 0)
		sprintf(path + length, ".%u", segment);
}

static off_t
offset_of(BlockNumber block)
{
	return (off_t) (block % RELSEG_SIZE) * BLCKSZ;
}

/* ---- sizes ----------------------------------------------------------------------------------- */

BlockExtent
block_extent(const DecodedBkpBlock *block)
{
	const Oid tablespace = block->rlocator.spcOid;
	SMgrRelation relation;
	BlockNumber size;

	/* The shim fills the files of no other tablespace. */
	if (tablespace != DEFAULTTABLESPACE_OID && tablespace != GLOBALTABLESPACE_OID)
		return BLOCK_NEEDS_REDO;
	relation = smgropen(block->rlocator, NO_TEMPORARY_OWNER);
	if (smgrnblocks_cached(relation, MAIN_FORKNUM) == InvalidBlockNumber &&
		!smgrexists(relation, MAIN_FORKNUM))
		return BLOCK_NEEDS_REDO;
	size = smgrnblocks(relation, MAIN_FORKNUM);
	if (block->blkno < size)
		return BLOCK_WITHIN_FORK;
	/* Redo reports a change of a page that does not exist. */
	if (!(block->flags & BKPBLOCK_WILL_INIT) && !block->apply_image)
		return BLOCK_NEEDS_REDO;
	/* md.c must open a further segment itself: it truncates only those that it has open. */
	return block->blkno / RELSEG_SIZE == (Max(size, 1) - 1) / RELSEG_SIZE ? BLOCK_EXTENDS_FORK
																		  : BLOCK_NEEDS_REDO;
}

bool
extend_fork(const DecodedBkpBlock *block)
{
	SMgrRelation relation = smgropen(block->rlocator, NO_TEMPORARY_OWNER);
	char path[MAXPGPATH];

	if (block->blkno < smgrnblocks(relation, MAIN_FORKNUM))
		return true;
	segment_path(block, path);
	/* Not libc's truncate(), which the shim would report as a loss of blocks. */
	if (syscall(SYS_truncate, path, offset_of(block->blkno) + BLCKSZ) != 0)
		return false;
	boreal_note_file_change();
	relation->smgr_cached_nblocks[MAIN_FORKNUM] = block->blkno + 1;
	return true;
}

/* ---- holes ----------------------------------------------------------------------------------- */

static bool
is_known_hole(const Run *run, uint32 index)
{
	return run->holes[index / BITS_PER_BYTE] >> index % BITS_PER_BYTE & 1;
}

/*
 * Whether the block reads as zeros or lies past the end, which is what makes the shim fetch it.
 * SEEK_DATA would be cheaper, but ZFS has reported holes where data had just been written.
 */
static bool
is_missing(int fd, off_t offset)
{
	static const char zeros[SizeOfPageHeaderData];
	char header[SizeOfPageHeaderData] = {0};

	/* The zeros should not fill the kernel's cache. Not libc's pread(), which would fetch. */
	(void) posix_fadvise(fd, 0, 0, POSIX_FADV_RANDOM);
	if (syscall(SYS_pread64, fd, header, sizeof header, offset) < 0 ||
		memcmp(header, zeros, sizeof header) != 0)
		return false;
	(void) posix_fadvise(fd, offset, BLCKSZ, POSIX_FADV_DONTNEED);
	return true;
}

bool
is_in_file(const DecodedBkpBlock *block)
{
	const RelFileLocator *locator = &block->rlocator;
	const uint32 slot = write_counter_slot(locator->dbOid, locator->relNumber, block->blkno);
	const uint32 writes = __atomic_load_n(&last_written->file_writes[slot], __ATOMIC_SEQ_CST);
	const uint32 index = block->blkno % WRITE_RUN_BLOCKS;
	const BlockNumber first = block->blkno - index;
	Run *run = &runs[slot];
	char path[MAXPGPATH];
	int fd;

	if (run->writes != writes || run->first != first ||
		!RelFileLocatorEquals(run->locator, *locator))
		*run = (Run){.locator = *locator, .first = first, .writes = writes};
	if (is_known_hole(run, index))
		return false;
	segment_path(block, path);
	if ((fd = open(path, O_RDONLY | O_CLOEXEC)) < 0)
		return true;
	if (is_missing(fd, offset_of(block->blkno)))
		run->holes[index / BITS_PER_BYTE] |= 1 << index % BITS_PER_BYTE;
	close(fd);
	return !is_known_hole(run, index);
}

void
forget_holes(void)
{
	for (Run *run = runs; run < runs + WRITE_COUNTERS; run++)
		if (RelFileNumberIsValid(run->locator.relNumber)) /* unused slots take no memory */
			run->locator.relNumber = InvalidRelFileNumber;
}
