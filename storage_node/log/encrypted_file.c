/*
 * Appends to and reads from one WAL file of an encrypted volume.
 *
 *   offset                        size                  content
 *   0                             4 KiB                 magic and first LSN; only Python uses them
 *   TAILS_AT                      TAIL_SLOT_BYTES       the tail with an even sequence number
 *   TAILS_AT + TAIL_SLOT_BYTES    TAIL_SLOT_BYTES       the tail with an odd one
 *   PAGES_AT - TAG_BYTES          TAG_BYTES             a random seed, in the second slot's padding
 *   offset_of(n)                  ENCRYPTED_PAGE_BYTES  full WAL page n
 *
 * A page is one encrypted block (cipher.h). A tail is a `tail_head` in the clear, and then the
 * partial last page as a block. Each block is authenticated with its position and with the tag of
 * the last full page before it, or else the seed. So the blocks of two histories do not decrypt
 * together.
 *
 * Invariants:
 * - An append overwrites nothing that is acknowledged: it writes only pages past the last full one,
 *   and the slot that does not hold the durable tail.
 * - `filled` and the tail in memory advance only after the sync, so a failed append changes
 *   neither.
 * - An append ends before the file does. Python writes a file's last byte, and begins the next
 *   file.
 * - A read returns only authenticated bytes below the SCL. At damage it stops short.
 *
 * encrypted_file.py is the reference, and explains the recovery from a crash.
 * test_append_fast_path.py has each of the two read what the other wrote, and
 * test_encrypted_log_in_c.py adds damage and truncations.
 */
#define _GNU_SOURCE
#define _FILE_OFFSET_BITS 64
#include "encrypted_file.h"

#include <unistd.h>

#include "run.h"

enum {
	TAILS_AT = 4 * 1024,
	TAIL_SLOT_BYTES = 12 * 1024,
	PAGES_AT = 28 * 1024,
	ENCRYPTED_PAGE_BYTES = PAGE_BYTES + CIPHER_OVERHEAD,
	SEGMENT_PAGES = WAL_SEGMENT_BYTES / PAGE_BYTES,
	PAGES_PER_WRITE = 16,
	TAIL_SLOTS = 2,
};

struct tail_head
{
	uint64_t sequence; /* rises with each sync */
	uint64_t filled;   /* the bytes of WAL in the file */
};

struct tail_slot
{
	struct tail_head head;
	uint8_t block[TAIL_SLOT_BYTES - sizeof(struct tail_head)];
};

/* The associated data of a page and of a tail. The previous page's tag follows each. */
struct page_aad
{
	char kind[8];
	uint64_t segment, number;
};

struct tail_aad
{
	char kind[8];
	uint64_t segment;
	struct tail_head head;
};

_Static_assert(sizeof(struct tail_head) == 16 && sizeof(struct tail_slot) == TAIL_SLOT_BYTES,
			   "a tail slot has no padding");
_Static_assert(sizeof(struct page_aad) == 24 && sizeof(struct tail_aad) == 32,
			   "associated data has no padding");
_Static_assert(TAILS_AT + TAIL_SLOTS * TAIL_SLOT_BYTES == PAGES_AT, "the pages follow the tails");
_Static_assert(sizeof(struct tail_head) + ENCRYPTED_PAGE_BYTES <= TAIL_SLOT_BYTES - TAG_BYTES,
			   "the longest tail ends before the seed");

#define PAGE_LOCATION(segment, number, tag)                                                        \
	((struct location){                                                                            \
		&(struct page_aad){{'l', 'o', 'g', ' ', 'p', 'a', 'g', 'e'}, segment, number}, tag,        \
		sizeof(struct page_aad), TAG_BYTES})
#define TAIL_LOCATION(segment, head, tag)                                                          \
	((struct location){                                                                            \
		&(struct tail_aad){{'l', 'o', 'g', ' ', 't', 'a', 'i', 'l'}, segment, head}, tag,          \
		sizeof(struct tail_aad), TAG_BYTES})

static uint64_t
offset_of(uint64_t number)
{
	return PAGES_AT + number * ENCRYPTED_PAGE_BYTES;
}

static uint64_t
min_u64(uint64_t one, uint64_t other)
{
	return one < other ? one : other;
}

/* --- appending -------------------------------------------------------------------------------- */

/*
 * Encrypt and write the pages that the data fills, of which there is at least one. `tag` is that of
 * the page before them, and becomes that of the last.
 */
static bool
write_pages(const struct append_state *append, const uint8_t *data, size_t bytes, uint8_t *tag)
{
	struct encrypted_tail *tail = append->encrypted;
	const uint64_t first = append->filled / PAGE_BYTES, end = (append->filled + bytes) / PAGE_BYTES;
	const size_t held = append->filled % PAGE_BYTES;
	uint8_t blocks[PAGES_PER_WRITE][ENCRYPTED_PAGE_BYTES];
	size_t count = 0;

	CHECK_INVARIANT(first < end, "only full pages are written as pages");
	memcpy(tail->rest + held, data, PAGE_BYTES - held);
	for (uint64_t number = first; number < end; number++)
	{
		const uint8_t *page =
			number == first ? tail->rest : data + (number * PAGE_BYTES - append->filled);

		if (!encrypt_block(tail->cipher, PAGE_LOCATION(append->begin, number, tag), page,
						   PAGE_BYTES, blocks[count]))
			return false;
		memcpy(tag, blocks[count++] + ENCRYPTED_PAGE_BYTES - TAG_BYTES, TAG_BYTES);
		if (count < PAGES_PER_WRITE && number + 1 < end)
			continue;
		if (!write_all(append->file, blocks, count * ENCRYPTED_PAGE_BYTES,
					   offset_of(number + 1 - count)))
			return false;
		count = 0;
	}
	return true;
}

bool
append_encrypted(struct append_state *append, const uint8_t *data, size_t bytes)
{
	struct encrypted_tail *tail = append->encrypted;
	const struct tail_head head = {tail->sequence + 1, append->filled + bytes};
	const size_t rest_bytes = head.filled % PAGE_BYTES;
	const uint8_t *rest = tail->rest;
	struct tail_slot slot;
	uint8_t tag[TAG_BYTES];

	CHECK_INVARIANT(append->filled < head.filled && head.filled < WAL_SEGMENT_BYTES,
					"an append ends past the durable WAL, and within its file");
	tail->has_failed = true;
	memcpy(tag, tail->tag, TAG_BYTES);
	if (head.filled / PAGE_BYTES == append->filled / PAGE_BYTES)
		memcpy(tail->rest + (rest_bytes - bytes), data, bytes);
	else
	{
		const uint64_t end = offset_of(head.filled / PAGE_BYTES);

		if (!write_pages(append, data, bytes, tag))
			return false;
		zero_ahead(append, end, min_u64(end + ZEROS_AHEAD, offset_of(SEGMENT_PAGES)), bytes);
		rest = data + (bytes - rest_bytes);
	}
	slot.head = head;
	if (!encrypt_block(tail->cipher, TAIL_LOCATION(append->begin, head, tag), rest, rest_bytes,
					   slot.block) ||
		!write_all(append->file, &slot, sizeof head + rest_bytes + CIPHER_OVERHEAD,
				   TAILS_AT + head.sequence % TAIL_SLOTS * TAIL_SLOT_BYTES) ||
		!sync_file(append))
		return false;

	/* Until here, only the part of `tail->rest` past the durable end has changed. */
	if (rest != tail->rest)
		memcpy(tail->rest, rest, rest_bytes);
	memcpy(tail->tag, tag, TAG_BYTES);
	tail->sequence = head.sequence;
	tail->has_failed = false;
	append->filled = head.filled;
	return true;
}

/* --- reading ---------------------------------------------------------------------------------- */

/* Must match _NativeLog (encrypted_reader.py). */
struct encrypted_log
{
	struct decrypting_reader reader;
	const struct cipher *cipher;
	const uint64_t *shared; /* storage_node/shared_state.py */
};

/* A page of an open file. */
struct page_address
{
	int file;
	uint64_t segment, number;
};

static bool
read_full_page(const struct cipher *cipher, struct page_address page, size_t skip, uint8_t *to,
			   size_t bytes)
{
	uint8_t stored[TAG_BYTES + ENCRYPTED_PAGE_BYTES], *block = stored + TAG_BYTES;

	if (pread(page.file, stored, sizeof stored, offset_of(page.number) - TAG_BYTES) !=
			sizeof stored ||
		!decrypt_block(cipher, PAGE_LOCATION(page.segment, page.number, stored), block,
					   ENCRYPTED_PAGE_BYTES))
		return false;
	memcpy(to, block + CIPHERTEXT_AT + skip, bytes);
	return true;
}

/* Read from a page that was partial a moment ago. Appends may be replacing the tails meanwhile. */
static bool
read_last_page(const struct cipher *cipher, struct page_address page, size_t skip, uint8_t *to,
			   size_t bytes)
{
	struct tail_slot slots[TAIL_SLOTS];
	uint8_t tag[TAG_BYTES];

	if (pread(page.file, slots, sizeof slots, TAILS_AT) != sizeof slots)
		return false;
	for (size_t tried = 0, newest = slots[1].head.sequence > slots[0].head.sequence;
		 tried < TAIL_SLOTS; tried++)
	{
		struct tail_slot *slot = &slots[newest ^ tried];
		const uint64_t number = slot->head.filled / PAGE_BYTES;

		if (slot->head.filled < page.number * PAGE_BYTES + skip + bytes || number > SEGMENT_PAGES ||
			pread(page.file, tag, TAG_BYTES, offset_of(number) - TAG_BYTES) != TAG_BYTES ||
			!decrypt_block(cipher, TAIL_LOCATION(page.segment, slot->head, tag), slot->block,
						   slot->head.filled % PAGE_BYTES + CIPHER_OVERHEAD))
			continue;
		if (number > page.number)
			return read_full_page(cipher, page, skip, to, bytes);
		memcpy(to, slot->block + CIPHERTEXT_AT + skip, bytes);
		return true;
	}
	return false;
}

/*
 * The `read` of a decrypting_reader (run.h). It stops at the SCL, because the pages of a truncated
 * history stay in the file beyond it, and still decrypt.
 */
EXPORT size_t
boreal_read_encrypted(const struct decrypting_reader *reader, int file, uint64_t lsn, uint8_t *to,
					  size_t wanted, size_t room)
{
	const struct encrypted_log *log = (const struct encrypted_log *) reader;
	const uint64_t scl = __atomic_load_n(log->shared + SHARED_SCL, __ATOMIC_ACQUIRE);
	const uint64_t segment = lsn - lsn % WAL_SEGMENT_BYTES;
	const uint64_t end = min_u64(min_u64(scl, segment + WAL_SEGMENT_BYTES), lsn + room);
	uint64_t at = lsn;

	while (at < min_u64(end, lsn + wanted))
	{
		const struct page_address page = {file, segment, (at - segment) / PAGE_BYTES};
		const size_t skip = at % PAGE_BYTES, bytes = min_u64(PAGE_BYTES - skip, end - at);
		const bool is_full = at - skip + PAGE_BYTES <= scl;

		if (!(is_full ? read_full_page : read_last_page)(log->cipher, page, skip, to + (at - lsn),
														 bytes))
			break;
		at += bytes;
	}
	return at - lsn;
}
