/*
 * Pages from a storage node, by a line that the agent lends to this process.
 * boreal/rpc/direct.py has the messages, compute_node/engines/postgres/pages/direct.py the argument.
 *
 * A line is a shortcut and owes nothing. If it does not deliver at once, the agent is asked: for this
 * page, and for the more of the next ones the more often that happened.
 */
#define _GNU_SOURCE
#include <stddef.h>

#include "asking.h"

enum {
	CUT_SLOTS = 16384,
	FIRST_USER_RELATION = 16384,	/* the agent fetches catalogs ahead, once it sees one missed */
	FIRST_DETOURS = 2,			/* a near line costs about as much as one miss through the agent */
	MOST_DETOURS = 1024,
	WORTH_A_TRIP = 16,			/* pages of a scan, across a network */
	PAID_OFF = 16				/* a line that ends with fewer answers cost more than it saved */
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
	uint32_t further[MOST_LISTED - 1];	/* sent only of blocks that are not in a row */
};

static struct wanted asked;		/* under way, unless its count is 0 */
static uint64_t asked_losses;
static uint32_t detours = FIRST_DETOURS;	/* misses that are to go to the agent first */
static uint32_t penalty = FIRST_DETOURS;
static uint64_t answers;		/* by this line */

void
map_board(const char *socket_path)
{
	board = map_beside(socket_path, "board", sizeof *board);
	if (board)
		prepare_far_lines();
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
	return has_line() && !detours && is_eligible(file);
}

/* `further`: NULL for blocks in a row. */
static bool
send_wanted(const struct relation_file *file, uint32_t first, const uint32_t *further,
			uint32_t count)
{
	const size_t listed_bytes = further ? (count - 1) * sizeof *further : 0;
	struct request now;

	/* In this order: the losses, the cuts, the read point. */
	if (!has_line() || !prepare(&now, file, GET_PAGES, first, count) || !is_eligible(file))
		return false;
	if (__atomic_load_n(&board->read_point, __ATOMIC_SEQ_CST) || !(now.state & IN_RECOVERY))
		now.lsn = __atomic_load_n(&board->read_point, __ATOMIC_SEQ_CST);
	if (!now.lsn)
		return false;
	asked = (struct wanted) {.first = name_of(file, first), .count = count, .lsn = now.lsn};
	if (further)
		memcpy(asked.further, further, listed_bytes);
	asked_losses = now.losses;
	if (!send_on_line(&asked, offsetof(struct wanted, further) + listed_bytes))
		asked.count = 0;
	return asked.count != 0;
}

/* The answer to what was asked; false if there are no pages in it. */
static bool
receive_pages(char *pages)
{
	const size_t length = (size_t) asked.count * BLOCK_BYTES;

	asked.count = 0;
	return receive_on_line(pages, length, board->patience_ms);
}

/* Only a window is ever asked for ahead, and `pages` has room for one. */
static bool
fetch(const struct relation_file *file, uint32_t first, const uint32_t *further, uint32_t count,
	  char *pages)
{
	const struct page_name name = name_of(file, first);

	if (!has_line()) {
		answers = 0;
		if (!open_line(board->patience_ms))
			return false;
	}
	if (asked.count && (further || memcmp(&asked.first, &name, sizeof name)
						|| asked_losses != count_losses()))
		receive_pages(pages);	/* asked for ahead, in vain */
	if ((!asked.count && !send_wanted(file, first, further, count)) || !receive_pages(pages)
		|| asked_losses != count_losses())
		return false;
	if (count == WINDOW_BLOCKS && !takes_turns)
		send_wanted(file, first + count, NULL, count);	/* made while these are read */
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

static bool
read_by_line(const struct relation_file *file, uint32_t first, const uint32_t *further,
			 uint32_t count, char *pages)
{
	const int64_t began_ns = monotonic_ns();

	if (!is_eligible(file))
		return false;
	if (detours) {
		detours--;
		return false;
	}
	if (!fetch(file, first, further, count, pages)) {
		detours = penalty = penalty < MOST_DETOURS ? 2 * penalty : penalty;
		return false;
	}
	if (++answers >= PAID_OFF && penalty > FIRST_DETOURS)
		penalty /= 2;
	tally(pages, count, began_ns);
	return true;
}

/* As ask() for pages, with room for a whole window. FAILED: ask the agent. */
struct answer
read_directly(const struct relation_file *file, uint64_t block, uint32_t count, char *pages)
{
	/* The workers of a small table's scan take few pages each. The agent fetches ahead for all. */
	if ((takes_turns && count < WORTH_A_TRIP && has_far_line())
		|| !read_by_line(file, (uint32_t) block, NULL, count, pages))
		return (struct answer) {.outcome = FAILED};
	return (struct answer) {
		.outcome = PAGES, .count = (uint16_t) count, .present = UINT64_MAX >> (64 - count)};
}

/* The same of any blocks, MOST_LISTED at most. */
bool
read_listed(const struct relation_file *file, const uint32_t *blocks, uint32_t count, char *pages)
{
	return read_by_line(file, blocks[0], blocks + 1, count, pages);
}
