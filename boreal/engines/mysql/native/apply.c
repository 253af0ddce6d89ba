/*
 * Applies records to a page: one that Python has read, or a run that is read from the WAL here.
 *
 * The LSN and checksums are set once, after the last record. They depend on that record alone, so
 * the page is the same however its records are divided into runs.
 *
 * items.h has the format. Invariants: every change lies within its page, because records.c has
 * verified the item. A run changes the caller's page only if all its records fit.
 *
 * There is no twin in Python. test_mysql_volume.py compares the pages with a model.
 */
#include "changes.h"
#include "run.h"
#include "window.h"

/* `Outcome` in changes.py. */
enum outcome { APPLIED, MALFORMED, UNRELATED, MISMATCH };

struct target
{
	struct block_id id;
	uint8_t *page;
	enum outcome outcome; /* of the current record so far */
	uint64_t sn;		  /* the end of the last redo record; 0 if the page needs no stamp */
};

static void
apply_change(struct target *target, const struct change *change)
{
	uint8_t *page = target->page;
	const size_t length = remaining(change->data);

	/* A record's changes before its last base have no page to fit: the caller starts from zeros. */
	if (change->operation >= CHANGE_INIT)
		memset(page, 0, INNODB_PAGE_BYTES);
	else if (target->outcome == MISMATCH)
		return;
	target->outcome = APPLIED;
	target->sn = change->sn;
	switch (change->operation)
	{
		case CHANGE_INIT:
		case CHANGE_REDO:
			if (!redo_apply(page, change->data.at, length))
				target->outcome = MISMATCH;
			break;
		case CHANGE_WRITE:
			CHECK_INVARIANT(change->offset + length <= INNODB_PAGE_BYTES,
							"a write lies within its block");
			memcpy(page + change->offset, change->data.at, length);
			break;
		case CHANGE_ZERO:
			memset(page + change->offset, 0, INNODB_PAGE_BYTES - change->offset);
			break;
		case CHANGE_IMAGE:
			CHECK_INVARIANT(change->offset <= length && length <= INNODB_PAGE_BYTES,
							"an image and its run of zeros make one page");
			memcpy(page, change->data.at, change->offset);
			memcpy(page + INNODB_PAGE_BYTES - (length - change->offset),
				   change->data.at + change->offset, length - change->offset);
			break;
	}
}

static inline bool
apply_if_concerned(void *context, const struct change *change)
{
	struct target *target = context;

	if (same_fork_id(change->id, target->id) &&
		(change->id.block == target->id.block ||
		 (change->operation >= CHANGE_TRUNCATE && change->id.block < target->id.block)))
		apply_change(target, change);
	return true;
}

static enum outcome
apply_record(struct target *target, const uint8_t *record)
{
	target->outcome = UNRELATED;
	return visit_changes(record, apply_if_concerned, target) ? target->outcome : MALFORMED;
}

static void
stamp(const struct target *target)
{
	if (target->sn)
		innodb_stamp_page(target->page, innodb_lsn(target->sn));
}

/* Applies one whole record. Unless that succeeds, the page is undefined. */
EXPORT int
boreal_apply_record(uint8_t *page, const struct block_id *id, const uint8_t *record)
{
	struct target target = {.id = *id, .page = page};
	enum outcome outcome = apply_record(&target, record);

	stamp(&target);
	return outcome;
}

/*
 * Applies the records of these index entries, as far as they can be read from the files, and
 * returns how many. If one does not fit, it applies none: Python finds that one and reports it.
 */
EXPORT size_t
boreal_apply_run(uint8_t *page, struct run *run, const uint64_t *entries, size_t count)
{
	enum { USUAL_RECORD = 1280 }; /* the shim closes a record of redo at about 1 KiB */
	uint8_t copy[INNODB_PAGE_BYTES];
	struct target target = {.id = {run->relation[0], run->relation[2], run->block},
							.page = memcpy(copy, page, sizeof copy)};
	struct window window;
	size_t done, occupied;

	open_window(&window, run);
	for (done = 0; done < count; done++)
	{
		const uint64_t start = entries[done] & ~(uint64_t) KIND_MASK;
		const uint8_t *record =
			read_record(&window, entries + done, count - done, USUAL_RECORD, &occupied);

		if (!record || start + occupied > run->until)
			break;
		if (apply_record(&target, record) != APPLIED)
			return 0;
		run->end = start + occupied;
	}
	stamp(&target);
	memcpy(page, copy, sizeof copy);
	return done;
}
