/* How the shim comes by pages: from the agent (asking.c), or from a storage node (direct.c). */
#ifndef BOREAL_ASKING_H
#define BOREAL_ASKING_H

#include <string.h>
#include <sys/un.h>

#include "shim.h"

enum {
	BLOCK_BYTES = 8192,			/* BLCKSZ */
	WINDOW_BLOCKS = 64,			/* the most pages of one answer */
	MOST_LISTED = 32,			/* ... of blocks that are not in a row */
	TICKET_BYTES = 32,
	PROTOCOL_MAGIC = 0x32534742 /* "BGS2" */
};

enum operation { GET_PAGES = 1, CUT, PREFETCH, SLOTS_CHANGED, LOG_WANTED, LINE_WANTED };
enum outcome { FAILED = 0, PAGES = 1, DONE = 2 };

struct relation_file {
	uint32_t tablespace, database, relation, segment;
	uint8_t fork;
	bool tracked;
	bool writable;
};

enum state { IN_RECOVERY = 1, REPLAYS = 2, TAKES_TURNS = 4 };	/* bits of `state` */

struct request {
	uint32_t magic;
	uint8_t operation, fork, state, count;
	uint32_t tablespace, database, relation, block;
	uint64_t losses, lsn;		/* read in this order */
};

/* With PAGES, `count` of them: bit i of `present` says whether page i follows or is zeros. */
struct answer {
	uint32_t magic;
	uint16_t outcome, count;
	uint64_t present;
};

/* How often pages were taken out of relation files; in a file that the agent and we map. */
struct losses {
	uint64_t evictions;			/* the agent's: odd while it punches */
	uint64_t cuts;				/* ours: after every truncation and unlink */
	uint64_t shelves[SHELVES];	/* the agent's: their numbers (shelf.c) */
};

extern struct sockaddr_un agent_address;
extern struct losses *losses;	/* NULL: nothing is fetched ahead */
extern bool takes_turns;		/* the last miss was of a scan that is shared with other processes */

static inline struct page_name
name_of(const struct relation_file *file, uint64_t block)
{
	return (struct page_name) {
		file->tablespace, file->database, file->relation, file->fork, (uint32_t) block};
}

static inline bool
is_zeros(const char *bytes, size_t length)
{
	/* A page that is here differs in its first bytes, the LSN or pd_lower, so this is cheap. */
	return bytes[0] == 0 && memcmp(bytes, bytes + 1, length - 1) == 0;
}

/* asking.c */
bool start_asking(const char *socket_path);
bool is_standby(void);
void note_change(void);
uint64_t evictions(void);
uint64_t count_losses(void);
bool prepare(struct request *request, const struct relation_file *file, enum operation operation,
			 uint64_t block, uint32_t count);
struct answer ask(const struct relation_file *file, enum operation operation, uint64_t block,
				  uint32_t count, char *pages);
void hint(const struct relation_file *file, uint64_t block);
int ask_for_line(bool elsewhere, char *ticket, bool *is_far);

/* line.c: whatever fails there has hung up. */
void prepare_far_lines(void);
bool has_line(void);
bool has_far_line(void);
bool open_line(int64_t patience_ms);
bool send_on_line(const void *message, size_t length);
bool receive_on_line(char *pages, size_t length, int64_t patience_ms);

/* direct.c */
void map_board(const char *socket_path);
bool reads_directly(const struct relation_file *file);
struct answer read_directly(const struct relation_file *file, uint64_t block, uint32_t count,
							char *pages);
bool read_listed(const struct relation_file *file, const uint32_t *blocks, uint32_t count,
				 char *pages);

/* foreseen.c */
void foresee(const struct relation_file *file, uint64_t block);
const char *foreseen_page(const struct relation_file *file, uint64_t block);
const char *fetch_foreseen(const struct relation_file *file, uint64_t block);

#endif
