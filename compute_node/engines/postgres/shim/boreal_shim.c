/*
 * The page shim: LD_PRELOADed into stock PostgreSQL 16, it makes relation files a cache.
 *
 * Relation files in PGDATA are sparse files of the right length. A block that reads as all zeros
 * is "not here": the shim asks the agent for it over a unix socket and hands PostgreSQL the answer.
 * A backend whose misses follow one another gets runs of pages, up to WINDOW_BLOCKS at a time; those
 * it has not come to yet wait in its own memory. The protocol is documented in
 * compute_node/engines/postgres/shim/protocol.py; its other end is compute_node/engines/postgres/pages/service.py.
 *
 * What makes this right:
 *
 *  - A block read through a file opened for writing is read by the buffer manager (md.c opens no
 *    other way), which lets one process at a time read a block and nobody write it meanwhile. So
 *    the page may be stored in the file, and the next read is local. A file opened read-only is
 *    being copied (copydir, init forks, base backups) beside the buffer manager: storing there
 *    could overwrite a newer page, so the copy gets the page and the file stays as it is.
 *  - Every request tells where this PostgreSQL stands: in recovery a page must not come from the
 *    future, so it is read at the replay LSN. For a writer the agent knows the LSN to read at, but
 *    not what was cut off since: every truncation and unlink is reported, and acknowledged, before
 *    it is done.
 *  - What cannot be answered is an error: never zeros, never a short read. A file that could not
 *    be reported stays, uncut. An answer has no limit of time (waiting.c).
 *  - What was fetched ahead is never stored before PostgreSQL misses it, and is used only while no
 *    file was cut and no page evicted since it was asked for (`struct losses`). Why it is still the
 *    right version then is argued in compute_node/engines/postgres/pages/service.py.
 *  - Where the agent evicts pages (compute_node/engines/postgres/pages/cache.py), it punches holes into files in use. It
 *    does so under a lock on the blocks, which every write takes too; a read that may have met a
 *    hole half punched is read again under that lock.
 *  - A storage node may be asked without the agent, by the agent's rules (direct.c).
 *  - The files may serve the instance's next life (kept.c).
 *
 * PostgreSQL is single-threaded, and its signal handlers make none of the wrapped calls. The shim
 * does nothing unless BOREAL_PAGE_SOCKET is set and the program is PostgreSQL.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>

#include "asking.h"

enum {
	SEGMENT_BLOCKS = 131072,	/* RELSEG_SIZE */
	MAX_FILES = 65536,
	STREAMS = 4,				/* sequential readers told apart in one process */
	SCAN_CHUNKS = 2048,			/* PARALLEL_SEQSCAN_NCHUNKS */
	GAP_BLOCKS = 8,				/* a stream may pass over so many blocks without a jump */
};

enum tablespace { DEFAULT_TABLESPACE = 1663, GLOBAL_TABLESPACE = 1664 };	/* pg_tablespace.dat */
enum fork { MAIN_FORK = 0, VM_FORK = 2, INIT_FORK = 3 };					/* common/relpath.h */

/* A sequential reader, and the last pages it was given. Blocks are counted over the whole fork. */
struct stream {
	struct relation_file file;
	uint64_t began, last;		/* where it reads without a jump: from, up to */
	uint64_t first, present;	/* the pages given */
	uint32_t count, window;		/* given; asked for, but for the fellows of a shared scan */
	uint64_t losses, used;		/* the count of losses before it was asked for; when, in ticks */
	char *pages;				/* those present, back to back */
};

static bool active;
static struct relation_file files[MAX_FILES];	/* by file descriptor; forked children inherit both */

/* How often this process had to wait for pages. For our module, which looks ahead only then. */
EXPORT uint64_t boreal_fetches;

static bool cache_limited;
static struct stream streams[STREAMS];

static bool (*in_parallel_mode)(void);	/* PostgreSQL's own (access/xact.h) */

/* Have the kernel stop the postmaster when its agent dies: nothing else could tell it in time. */
static void
die_with_agent(const char *parent)
{
	prctl(PR_SET_PDEATHSIG, SIGQUIT);
	if (getppid() != (pid_t) atol(parent))
		die("the agent that started this PostgreSQL is gone");
}

void *
map_beside(const char *socket_path, const char *suffix, size_t length)
{
	char path[256];
	void *at;
	int fd;

	snprintf(path, sizeof path, "%s.%s", socket_path, suffix);
	fd = NEXT(open)(path, O_RDWR | O_CLOEXEC);
	if (fd < 0 && errno == ENOENT)
		return NULL;
	at = mmap(NULL, length, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	if (at == MAP_FAILED)
		die("a file beside the agent's socket cannot be mapped");
	NEXT(close)(fd);
	return at;
}

/*
 * PostgreSQL overwrites its environment for the process title: copy what we need before main().
 * Backends are forked, not executed, so of PostgreSQL's processes only the postmaster comes here.
 */
__attribute__((constructor)) static void
start(void)
{
	const char *path = getenv("BOREAL_PAGE_SOCKET"), *parent = getenv("BOREAL_PARENT_PID");

	if (!path || !*path)
		return;
	if (!start_asking(path))
		return;					/* another program, started by PostgreSQL: a shell, cp, ... */
	in_parallel_mode = (bool (*)(void)) dlsym(RTLD_DEFAULT, "IsInParallelMode");
	map_board(path);
	start_throttle(path);
	map_writes(path);
	cache_limited = getenv("BOREAL_CACHE_LIMITED") != NULL;
	if (cache_limited && !losses)
		die("the agent limits the cache, but left no file of losses beside its socket");
	if (parent)
		die_with_agent(parent);
	active = true;
}

/* ---- which file is it ------------------------------------------------------------------------ */

static bool
take_word(const char **at, const char *word)
{
	size_t length = strlen(word);

	if (strncmp(*at, word, length) != 0)
		return false;
	*at += length;
	return true;
}

static bool
take_number(const char **at, uint32_t *number)
{
	uint64_t value = 0;
	const char *digit = *at;

	for (; *digit >= '0' && *digit <= '9' && value <= UINT32_MAX; digit++)
		value = value * 10 + (uint64_t) (*digit - '0');
	if (digit == *at || value > UINT32_MAX)
		return false;
	*at = digit;
	*number = (uint32_t) value;
	return true;
}

/*
 * Read base/DATABASE/RELATION[_vm|_init][.SEGMENT] or global/RELATION..., relative to PGDATA.
 * Others are not ours: temporary relations (tN_...), free space maps (the bundle has them), ...
 */
static bool
parse(const char *at, struct relation_file *file)
{
	*file = (struct relation_file) {.tablespace = GLOBAL_TABLESPACE, .tracked = true};
	take_word(&at, "./");
	if (take_word(&at, "base/")) {
		file->tablespace = DEFAULT_TABLESPACE;
		if (!take_number(&at, &file->database) || !take_word(&at, "/"))
			return false;
	} else if (!take_word(&at, "global/"))
		return false;
	if (!take_number(&at, &file->relation))
		return false;
	if (take_word(&at, "_vm"))
		file->fork = VM_FORK;
	else if (take_word(&at, "_init"))
		file->fork = INIT_FORK;
	if (take_word(&at, ".") && !take_number(&at, &file->segment))
		return false;
	return *at == '\0';
}

static struct relation_file *
tracked(int fd)
{
	return fd >= 0 && fd < MAX_FILES && files[fd].tracked ? &files[fd] : NULL;
}

/* ---- pages that are not here ----------------------------------------------------------------- */

static const char zero_page[BLOCK_BYTES];

static bool
same_fork(const struct relation_file *one, const struct relation_file *other)
{
	return one->relation == other->relation && one->database == other->database
		&& one->tablespace == other->tablespace && one->fork == other->fork;
}

static bool
is_near(const struct stream *stream, uint64_t block)
{
	return block >= stream->first && block - stream->first <= stream->count + GAP_BLOCKS;
}

/*
 * The stream that a miss of this block belongs to: the one that has just come here, else one that
 * jumped ahead in the same fork, else a new one.
 */
static struct stream *
stream_of(const struct relation_file *file, uint64_t block)
{
	static uint64_t tick;
	struct stream *oldest = streams, *near = NULL, *behind = NULL, *found;

	for (struct stream *stream = streams; stream < streams + STREAMS; stream++) {
		if (stream->count && same_fork(&stream->file, file)) {
			if (is_near(stream, block))
				near = stream;
			else if (block > stream->first && (!behind || behind->first < stream->first))
				behind = stream;
		}
		if (stream->used < oldest->used)
			oldest = stream;
	}
	found = near ? near : behind ? behind : oldest;
	if (found == oldest && !near && !behind) {
		found->file = *file;
		found->count = found->window = 0;
	}
	found->used = ++tick;
	return found;
}

/* The page in a stream's last answer, unless it has none of it, or pages were lost since. */
static const char *
waiting_page(const struct stream *stream, uint64_t block)
{
	const uint64_t position = block - stream->first;

	if (position >= stream->count || !losses || stream->losses != count_losses())
		return NULL;
	if (!(stream->present >> position & 1))
		return zero_page;
	return stream->pages
		+ __builtin_popcountll(stream->present & ((UINT64_C(1) << position) - 1)) * BLOCK_BYTES;
}

/*
 * Where the next data of a file is, from `offset` on; its end if there is none. Good enough for a
 * guess: blocks that were written with zeros pass for data.
 */
static off_t
next_data(int fd, off_t offset)
{
	const off_t position = lseek(fd, 0, SEEK_CUR);
	off_t data = lseek(fd, offset, SEEK_DATA);

	if (data < 0)
		data = lseek(fd, 0, SEEK_END);
	lseek(fd, position, SEEK_SET);
	return data;
}

/*
 * How many blocks from this one on a process reads before its fellows' begin: those of a parallel
 * scan of the whole table take such chunks by turns (table_block_parallelscan_startblock_init).
 */
static uint64_t
left_of_chunk(int fd, const struct relation_file *file, uint64_t block)
{
	uint64_t chunk = 1, blocks = SEGMENT_BLOCKS;
	struct stat found;

	if (!in_parallel_mode || !in_parallel_mode())
		return UINT64_MAX;
	if (!file->segment && fstat(fd, &found) == 0)
		blocks = (uint64_t) found.st_size / BLOCK_BYTES;
	while (chunk < blocks / SCAN_CHUNKS)
		chunk *= 2;
	return chunk - block % chunk;
}

/*
 * How many blocks to ask for, as far as they are missing in this file: twice the last time while
 * the stream goes on. After a jump, as many as it read before it: a worker of a parallel scan reads
 * so many blocks, and jumps over those of its fellows; who reads at random reads one.
 */
static uint32_t
window(int fd, const struct relation_file *file, struct stream *stream, uint64_t block,
	   off_t offset)
{
	const uint64_t left = left_of_chunk(fd, file, block);
	uint64_t count = 1;
	off_t end;

	if (stream->count && is_near(stream, block))
		count = block >= stream->first + stream->count ? 2 * stream->window : stream->window;
	else {
		if (stream->count)
			count = stream->last - stream->began + 1;
		stream->began = block;
	}
	takes_turns = count > 1 && left != UINT64_MAX;
	stream->window = 1;
	if (count <= 1 || !losses)
		return 1;
	if (count > WINDOW_BLOCKS)
		count = WINDOW_BLOCKS;
	end = next_data(fd, offset + BLOCK_BYTES);
	if (end < offset + (off_t) count * BLOCK_BYTES)
		count = (uint64_t) ((end - offset) / BLOCK_BYTES);
	stream->window = count ? (uint32_t) count : 1;
	return stream->window > left ? (uint32_t) left : stream->window;
}

static bool
have_room(struct stream *stream)
{
	void *room;

	if (stream->pages)
		return true;
	/* Only what is used of it costs memory. */
	room = mmap(NULL, (size_t) WINDOW_BLOCKS * BLOCK_BYTES, PROT_READ | PROT_WRITE,
				MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	if (room == MAP_FAILED)
		return false;
	stream->pages = room;
	return true;
}

/* The page at `offset` of a segment file, which misses it: NULL with errno if it cannot be had. */
static const char *
missing_page(int fd, const struct relation_file *file, off_t offset)
{
	const uint64_t block =
		(uint64_t) (offset / BLOCK_BYTES) + (uint64_t) file->segment * SEGMENT_BLOCKS;
	const struct page_name name = name_of(file, block);
	const char *page =
		losses ? shelved_page(agent_address.sun_path, losses->shelves, count_losses(), &name) : NULL;
	struct stream *stream;
	struct answer answer;
	uint32_t count;

	if (page || (page = foreseen_page(file, block)))
		return page;
	stream = stream_of(file, block);
	page = stream->count ? waiting_page(stream, block) : NULL;
	if (page || !have_room(stream)) {
		stream->last = block;
		errno = ENOMEM;
		return page;
	}
	boreal_fetches++;
	if ((page = fetch_foreseen(file, block)))
		return page;
	count = window(fd, file, stream, block, offset);
	stream->last = block;
	stream->losses = count_losses();	/* before the request reads where PostgreSQL stands */
	stream->count = 0;					/* until there is a whole answer */
	answer = read_directly(file, block, count, stream->pages);
	if (answer.outcome != PAGES)
		do
			answer = ask(file, GET_PAGES, block, count, stream->pages);
		while (answer.outcome != PAGES && errno == ECANCELED && goes_on_after_interrupts());
	if (answer.outcome != PAGES)
		return NULL;
	stream->first = block;
	stream->present = answer.present;
	stream->count = answer.count;
	return answer.present & 1 ? stream->pages : zero_page;
}

/* ---- reads ----------------------------------------------------------------------------------- */

/* Keep the page in the file: only a cache, but half a page in it would pass for a whole one. */
static void
store(int fd, const char *page, off_t offset)
{
	ssize_t written = counted_write(fd, page, BLOCK_BYTES, offset);

	if (written <= 0 || written == BLOCK_BYTES)
		return;
	if (NEXT(pwrite)(fd, zero_page, (size_t) written, offset) != written)
		die("half a page was written into a relation file and cannot be taken back");
}

/* Whether a block of which the caller read only a part is a hole in the file. */
static bool
is_hole(int fd, off_t offset)
{
	static char block[BLOCK_BYTES];

	return NEXT(pread)(fd, block, BLOCK_BYTES, offset) == BLOCK_BYTES
		&& is_zeros(block, BLOCK_BYTES);
}

/* `length` bytes were read at `offset`: put the pages that were not here into the buffer. */
static bool
fill(int fd, const struct relation_file *file, char *buffer, size_t length, off_t offset)
{
	const off_t end = offset + (off_t) length;

	for (off_t block_start = offset - offset % BLOCK_BYTES; block_start < end;
		 block_start += BLOCK_BYTES) {
		const off_t from = offset > block_start ? offset : block_start;
		const off_t to = end < block_start + BLOCK_BYTES ? end : block_start + BLOCK_BYTES;
		const size_t part = (size_t) (to - from);
		const char *page;

		if (!is_zeros(buffer + (from - offset), part)
			|| (part < BLOCK_BYTES && !is_hole(fd, block_start)))
			continue;
		page = missing_page(fd, file, block_start);
		if (!page)
			return false;
		if (is_zeros(page, BLOCK_BYTES))
			continue;			/* as read */
		memcpy(buffer + (from - offset), page + (from - block_start), part);
		if (file->writable)
			store(fd, page, block_start);
	}
	return true;
}

/* Keep the agent from punching holes into these bytes (F_RDLCK, F_WRLCK), or let it (F_UNLCK). */
static bool
lock(int fd, short how, off_t offset, size_t length)
{
	struct flock range = {
		.l_type = how, .l_whence = SEEK_SET, .l_start = offset, .l_len = (off_t) length
	};

	while (fcntl(fd, F_OFD_SETLKW, &range) < 0)
		if (errno != EINTR)
			return false;
	return true;
}

/*
 * Read what is in a relation file. Beside an eviction a read could find half a page; one that may
 * have is made again, under the lock.
 */
static ssize_t
read_local(int fd, void *buffer, size_t length, off_t offset)
{
	const uint64_t before = cache_limited ? evictions() : 0;
	ssize_t got = NEXT(pread)(fd, buffer, length, offset);
	int error;

	if (!cache_limited || got <= 0 || (before % 2 == 0 && evictions() == before))
		return got;
	if (!lock(fd, F_RDLCK, offset, length))
		return -1;
	got = NEXT(pread)(fd, buffer, length, offset);
	error = errno;
	lock(fd, F_UNLCK, offset, length);
	errno = error;
	return got;
}

EXPORT ssize_t
pread(int fd, void *buffer, size_t length, off_t offset)
{
	const struct relation_file *file = tracked(fd);
	ssize_t got;

	if (!file)
		return may_read_log(fd, offset, length) ? NEXT(pread)(fd, buffer, length, offset) : -1;
	got = read_local(fd, buffer, length, offset);
	if (got > 0 && !fill(fd, file, buffer, (size_t) got, offset))
		return -1;
	if (got == BLOCK_BYTES && file->writable && is_standby())
		revive_index_tuples(buffer);
	return got;
}

EXPORT ssize_t
read(int fd, void *buffer, size_t length)
{
	const struct relation_file *file = tracked(fd);
	off_t offset;
	ssize_t got;

	if (!file)
		return NEXT(read)(fd, buffer, length);
	offset = lseek(fd, 0, SEEK_CUR);
	got = read_local(fd, buffer, length, offset);
	if (got > 0 && !fill(fd, file, buffer, (size_t) got, offset))
		return -1;
	if (got > 0)
		lseek(fd, offset + got, SEEK_SET);
	return got;
}

/* ---- writes and hints ------------------------------------------------------------------------ */

EXPORT ssize_t
pwrite(int fd, const void *buffer, size_t length, off_t offset)
{
	ssize_t written;
	int error;

	if (!tracked(fd))
		return NEXT(pwrite)(fd, buffer, length, offset);
	if (cache_limited && !lock(fd, F_WRLCK, offset, length))
		return -1;
	note_change();
	written = counted_write(fd, buffer, length, offset);
	error = errno;
	if (cache_limited)
		lock(fd, F_UNLCK, offset, length);
	errno = error;
	return written;
}

EXPORT int
posix_fadvise(int fd, off_t offset, off_t length, int advice)
{
	const struct relation_file *file = tracked(fd);

	/* One block at a time (mdprefetch). Asking where data is, we need not read it. */
	if (file && losses && advice == POSIX_FADV_WILLNEED && length == BLOCK_BYTES) {
		const uint64_t block =
			(uint64_t) (offset / BLOCK_BYTES) + (uint64_t) file->segment * SEGMENT_BLOCKS;

		if (next_data(fd, offset) > offset) {
			if (reads_directly(file))
				foresee(file, block);
			else
				hint(file, block);
			return 0;
		}
	}
	return NEXT(posix_fadvise)(fd, offset, length, advice);
}

/* ---- open and close -------------------------------------------------------------------------- */

/* Whether it is a segment of the log that is to be decoded, and the agent brought it here. */
static bool
brought_log(const char *path, int flags)
{
	struct wal_segment segment;

	if (is_decoded(path, flags, &segment)) {
		const struct relation_file of = {.relation = segment.timeline};

		if (ask(&of, LOG_WANTED, segment.number, 0, NULL).outcome == DONE)
			return true;
	}
	errno = ENOENT;
	return false;
}

EXPORT int
open(const char *path, int flags, ...)
{
	mode_t mode = 0;
	int fd;

	if (flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE) {
		va_list rest;

		va_start(rest, flags);
		mode = (mode_t) va_arg(rest, int);
		va_end(rest);
	}
	fd = NEXT(open)(path, flags, mode);
	if (active && fd < 0 && errno == ENOENT && brought_log(path, flags))
		fd = NEXT(open)(path, flags, mode);
	if (active && fd >= 0) {
		struct relation_file file;
		bool ours = parse(path, &file);

		if (ours && fd >= MAX_FILES) {
			NEXT(close)(fd);
			errno = EMFILE;
			return -1;
		}
		if (ours)
			file.writable = (flags & O_ACCMODE) == O_RDWR;
		if (fd < MAX_FILES)
			files[fd] = ours ? file : (struct relation_file) {0};
		log_opened(fd, path, flags);
	}
	return fd;
}

EXPORT int
close(int fd)
{
	if (tracked(fd))
		files[fd].tracked = false;
	connection_closed(fd);
	return NEXT(close)(fd);
}

/* ---- cuts ------------------------------------------------------------------------------------ */

/* Tell the agent that the fork loses every block from `length` bytes of this segment on. */
static bool
report_cut(const struct relation_file *file, off_t length)
{
	const uint64_t first = ((uint64_t) length + BLOCK_BYTES - 1) / BLOCK_BYTES;

	note_change();
	if (ask(file, CUT, first + (uint64_t) file->segment * SEGMENT_BLOCKS, 0, NULL).outcome == DONE)
		return true;
	errno = EIO;
	return false;
}

/* After the cut: what anybody fetched before it is void. Before it, no new block can be there. */
static int
cut(int result)
{
	const int error = errno;

	if (losses)
		__atomic_fetch_add(&losses->cuts, 1, __ATOMIC_SEQ_CST);
	errno = error;
	return result;
}

static bool
is_relation_path(const char *path, struct relation_file *file)
{
	return active && parse(path, file);
}

EXPORT int
ftruncate(int fd, off_t length)
{
	const struct relation_file *file = tracked(fd);

	if (!file)
		return NEXT(ftruncate)(fd, length);
	return report_cut(file, length) ? cut(NEXT(ftruncate)(fd, length)) : -1;
}

EXPORT int
truncate(const char *path, off_t length)
{
	struct relation_file file;

	if (!is_relation_path(path, &file))
		return NEXT(truncate)(path, length);
	return report_cut(&file, length) ? cut(NEXT(truncate)(path, length)) : -1;
}

EXPORT int
unlink(const char *path)
{
	struct relation_file file;

	if (!is_relation_path(path, &file))
		return NEXT(unlink)(path);
	return report_cut(&file, 0) ? cut(NEXT(unlink)(path)) : -1;
}

/* ---- replication slots ----------------------------------------------------------------------- */

/*
 * PostgreSQL saves a slot's state before it lets go what an older state would need: rows of the
 * catalogs, and log. Files here are no place to save anything, so this returns once the volume has it.
 * A slot that is dropped is gone here whatever the agent says.
 */
EXPORT int
rename(const char *from, const char *to)
{
	static const char slots[] = "pg_replslot/", state[] = "/state";
	static const struct relation_file none;
	const int result = NEXT(rename)(from, to);
	const size_t length = strlen(to);

	if (result != 0 || !active || strncmp(to, slots, sizeof slots - 1) != 0)
		return result;
	return ask(&none, SLOTS_CHANGED, 0, 0, NULL).outcome == DONE
		|| strcmp(to + length - (sizeof state - 1), state) != 0 ? 0 : -1;
}
