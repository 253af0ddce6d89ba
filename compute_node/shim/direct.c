/*
 * Pages from a storage node of this machine, by a line that the agent lends to this process.
 * boreal/rpc/direct.py has the messages, compute_node/pages/direct.py the argument.
 *
 * A line is a shortcut and owes nothing. If it does not deliver at once, the agent is asked: for this
 * page, and for the more of the next ones the more often that happened.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <poll.h>
#include <sys/socket.h>

#include "asking.h"

enum {
	CUT_SLOTS = 16384,
	FIRST_USER_RELATION = 16384,	/* the agent fetches catalogs ahead, once it sees one missed */
	FIRST_DETOURS = 2,			/* a line costs about as much as one miss through the agent */
	MOST_DETOURS = 1024,
	SERVED = 1
};

static struct board {
	uint64_t read_point;		/* 0: this is no writer */
	int64_t patience_ms;
	uint64_t pages, zeros, sum_us, took[65];
	bool cut[CUT_SLOTS];		/* by the relation's number */
} *board;

struct wanted {
	struct page_name first;
	uint32_t count;
	uint64_t lsn;
};

static int line = -1;			/* nobody inherits one: the postmaster reads no pages */
static struct wanted asked;		/* under way, unless its count is 0 */
static uint64_t asked_losses;
static bool was_late;			/* the last answer: the next line had better lead elsewhere */
static uint32_t detours = FIRST_DETOURS;	/* misses that are to go to the agent first */
static uint32_t penalty = FIRST_DETOURS;

void
map_board(const char *socket_path)
{
	board = map_beside(socket_path, "board", sizeof *board);
}

static bool
is_eligible(const struct relation_file *file)
{
	/* What replay will miss the agent has fetched already. */
	return board && losses && file->relation >= FIRST_USER_RELATION && !replays_log()
		&& !__atomic_load_n(&board->cut[file->relation % CUT_SLOTS], __ATOMIC_SEQ_CST);
}

/* Whether the next miss in this file would go by the line. */
bool
reads_directly(const struct relation_file *file)
{
	return line >= 0 && !detours && is_eligible(file);
}

/* Always false. What is still on its way must never pass for another answer. */
static bool
hang_up(void)
{
	NEXT(close)(line);
	line = -1;
	asked.count = 0;
	return false;
}

static bool
send_wanted(const struct relation_file *file, const struct page_name *first, uint32_t count)
{
	struct request now;

	/* In this order: the losses, the cuts, the read point. */
	if (line < 0 || !prepare(&now, file, GET_PAGES, first->block, count) || !is_eligible(file))
		return false;
	if (__atomic_load_n(&board->read_point, __ATOMIC_SEQ_CST) || !(now.state & IN_RECOVERY))
		now.lsn = __atomic_load_n(&board->read_point, __ATOMIC_SEQ_CST);
	if (!now.lsn)
		return false;
	asked = (struct wanted) {*first, count, now.lsn};
	asked_losses = now.losses;
	return NEXT(send)(line, &asked, sizeof asked, MSG_NOSIGNAL | MSG_DONTWAIT) == sizeof asked
		|| hang_up();
}

/* The answer to what was asked; false if there are no pages in it. */
static bool
receive_pages(char *pages)
{
	const int64_t deadline = now_ms() + board->patience_ms;
	struct pollfd end = {.fd = line, .events = POLLIN};
	char verdict = SERVED;
	struct iovec left[] = {{&verdict, 1}, {pages, (size_t) asked.count * BLOCK_BYTES}};
	struct msghdr message = {.msg_iov = left, .msg_iovlen = 2};

	asked.count = 0;
	while (verdict == SERVED && left[1].iov_len) {
		const int64_t patience = deadline - now_ms();
		const int ready = poll(&end, 1, patience > 0 ? (int) patience : 0);
		ssize_t got;

		if (ready < 0 && errno == EINTR)
			continue;
		was_late = ready == 0;
		if (ready <= 0 || (got = recvmsg(line, &message, MSG_DONTWAIT)) <= 0)
			return hang_up();
		got -= (ssize_t) left[0].iov_len;
		left[0].iov_len = 0;
		left[1] = (struct iovec) {(char *) left[1].iov_base + got, left[1].iov_len - (size_t) got};
	}
	return verdict == SERVED;
}

static bool
fetch(const struct relation_file *file, struct page_name first, uint32_t count, char *pages)
{
	if (line < 0)
		line = ask_for_line(was_late);
	if (asked.count && (asked.count < count || memcmp(&asked.first, &first, sizeof first)
						|| asked_losses != count_losses()))
		receive_pages(pages);	/* asked for ahead, in vain */
	if ((!asked.count && !send_wanted(file, &first, count)) || !receive_pages(pages)
		|| asked_losses != count_losses())
		return false;
	if (count == WINDOW_BLOCKS && !takes_turns) {
		first.block += count;	/* the node makes the next ones while these are read */
		send_wanted(file, &first, count);
	}
	return true;
}

static void
tally(const char *pages, uint32_t count, int64_t began_ns)
{
	const uint64_t took_us = (uint64_t) (monotonic_ns() - began_ns) / 1000;
	uint32_t zeros = 0;

	for (size_t at = 0; at < count; at++)
		zeros += is_zeros(pages + at * BLOCK_BYTES, BLOCK_BYTES);
	__atomic_fetch_add(&board->pages, count - zeros, __ATOMIC_RELAXED);
	__atomic_fetch_add(&board->zeros, zeros, __ATOMIC_RELAXED);
	__atomic_fetch_add(&board->sum_us, took_us, __ATOMIC_RELAXED);
	__atomic_fetch_add(&board->took[64 - __builtin_clzll(took_us | 1)], 1, __ATOMIC_RELAXED);
}

/* As ask() for pages, with room for a whole window. FAILED: ask the agent. */
struct answer
read_directly(const struct relation_file *file, uint64_t block, uint32_t count, char *pages)
{
	const struct page_name first = {
		file->tablespace, file->database, file->relation, file->fork, (uint32_t) block};
	const struct answer none = {.outcome = FAILED};
	const int64_t began_ns = monotonic_ns();

	if (!is_eligible(file))
		return none;
	if (detours) {
		detours--;
		return none;
	}
	if (!fetch(file, first, count, pages)) {
		detours = penalty = penalty < MOST_DETOURS ? 2 * penalty : penalty;
		return none;
	}
	if (penalty > FIRST_DETOURS)
		penalty /= 2;
	tally(pages, count, began_ns);
	return (struct answer) {
		.outcome = PAGES, .count = (uint16_t) count, .present = UINT64_MAX >> (64 - count)};
}
