/* Declarations shared by the files that skip redo. docs/internals/readers.md explains them. */
#pragma once
#include "extension.h"

#include "access/xlogreader.h"

#include "../shim/last_written.h"

/* What a record does beside changing its blocks of the main fork. */
typedef struct RedoEffects
{
	TransactionId conflict_horizon; /* invalid: no snapshot conflicts with the record */
	bool is_catalog;
	uint8 map_clears[2]; /* visibility map bits to clear, by block ID */
	uint8 map_sets;		 /* bits to set for block 1; block 0 is then the map's page */
	enum { SPACE_UNCHANGED, SPACE_USED, SPACE_FREED } space; /* of block 0 */
	bool excludes_pins; /* it takes a cleanup lock on one of several blocks */
} RedoEffects;

typedef void (*RedoFunction)(XLogReaderState *record);

/* NULL without the shim, or without an agent. */
extern struct last_written *last_written;

/* redo_effects.c */

/* False if records of this type are never skipped. */
extern bool describe_effects(XLogReaderState *record, RedoEffects *effects);
extern bool has_effects(const RedoEffects *effects);

/* May wait for queries and read pages. The record may still be replayed afterwards. */
extern void apply_effects(XLogReaderState *record, const RedoEffects *effects);

/* The part of apply_effects() that redo leaves out if block 0 is a placeholder. */
extern void estimate_space(XLogReaderState *record, const RedoEffects *effects);

/* placeholders.c */

extern const struct placeholder_hooks placeholder_hooks;

/* Call once, if placeholders are used. */
extern void limit_reads_to_one_block(void);

/* Returns a bit for the ID of each block that was skipped. `redo` must take no cleanup lock. */
extern uint64 redo_held_blocks(XLogReaderState *record, RedoFunction redo);

/* local_blocks.c; for blocks of main forks */

typedef enum BlockExtent {
	BLOCK_WITHIN_FORK,
	BLOCK_EXTENDS_FORK, /* extend_fork() can add it */
	BLOCK_NEEDS_REDO	/* only PostgreSQL's redo can deal with it */
} BlockExtent;

extern BlockExtent block_extent(const DecodedBkpBlock *block);

/* Makes the block a hole of its file, if it lies past the end. False on failure. */
extern bool extend_fork(const DecodedBkpBlock *block);

/* True if in doubt. The caller has the block's mapping lock, and has found no buffer. */
extern bool is_in_file(const DecodedBkpBlock *block);

/* Call when files are written past the shim's counters. */
extern void forget_holes(void);
