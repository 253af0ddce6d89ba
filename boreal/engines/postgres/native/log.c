/*
 * Reassembles and verifies WAL records, and computes CRC-32C. log.h has the format.
 *
 * Invariant: no input causes an access outside the given buffers. A record that is damaged or
 * incomplete gives NULL or false, and is left to Python's decoder.
 *
 * wal/stream.py is the reference, and test_block_refs.py compares the two.
 */
#include "log.h"

enum { CONTINUES = 0x0001, REMOVABLE = 0x0004 }; /* of a page's flags */

static uint32_t crc_table[8][256];

__attribute__((constructor)) static void
make_crc_table(void)
{
	for (uint32_t byte = 0; byte < 256; byte++)
	{
		uint32_t crc = byte;

		for (int bit = 0; bit < 8; bit++)
			crc = crc >> 1 ^ (crc & 1 ? 0x82F63B78 : 0);
		crc_table[0][byte] = crc;
	}
	for (int number = 1; number < 8; number++)
		for (uint32_t byte = 0; byte < 256; byte++)
		{
			uint32_t crc = crc_table[number - 1][byte];

			crc_table[number][byte] = crc >> 8 ^ crc_table[0][crc & 0xFF];
		}
}

/* Eight bytes at a time ("slicing by 8"). */
static uint32_t
crc32c_by_tables(uint32_t crc, const uint8_t *data, size_t length)
{
	for (; length >= 8; data += 8, length -= 8)
	{
		uint64_t eight = u64(data) ^ crc;

		crc = crc_table[7][eight & 0xFF] ^ crc_table[6][eight >> 8 & 0xFF] ^
			  crc_table[5][eight >> 16 & 0xFF] ^ crc_table[4][eight >> 24 & 0xFF] ^
			  crc_table[3][eight >> 32 & 0xFF] ^ crc_table[2][eight >> 40 & 0xFF] ^
			  crc_table[1][eight >> 48 & 0xFF] ^ crc_table[0][eight >> 56];
	}
	while (length--)
		crc = crc >> 8 ^ crc_table[0][(crc ^ *data++) & 0xFF];
	return crc;
}

uint32_t (*crc32c)(uint32_t, const uint8_t *, size_t) = crc32c_by_tables;

#ifdef __x86_64__
enum { STRIPE = 1360 }; /* six of them are nearly a page */

/* What becomes of each byte of a CRC when a stripe of zeros follows. */
static uint32_t stripe_table[4][256];

static uint32_t
past_stripe(uint64_t crc)
{
	return stripe_table[0][crc & 0xFF] ^ stripe_table[1][crc >> 8 & 0xFF] ^
		   stripe_table[2][crc >> 16 & 0xFF] ^ stripe_table[3][crc >> 24];
}

/* The instruction takes three cycles, and one can begin in each: so three stripes go side by side.
 */
__attribute__((target("sse4.2"))) static uint32_t
crc32c_by_processor(uint32_t crc, const uint8_t *data, size_t length)
{
	uint64_t whole = crc;

	for (; length >= 3 * STRIPE; data += 3 * STRIPE, length -= 3 * STRIPE)
	{
		uint64_t second = 0, third = 0;

		for (const uint8_t *at = data; at < data + STRIPE; at += 8)
		{
			whole = __builtin_ia32_crc32di(whole, u64(at));
			second = __builtin_ia32_crc32di(second, u64(at + STRIPE));
			third = __builtin_ia32_crc32di(third, u64(at + 2 * STRIPE));
		}
		whole = past_stripe(past_stripe(whole) ^ second) ^ third; /* a CRC is linear */
	}
	for (; length >= 8; data += 8, length -= 8)
		whole = __builtin_ia32_crc32di(whole, u64(data));
	crc = (uint32_t) whole;
	while (length--)
		crc = __builtin_ia32_crc32qi(crc, *data++);
	return crc;
}

__attribute__((constructor)) static void
choose_crc(void)
{
	static const uint8_t zeros[STRIPE];

	__builtin_cpu_init();
	if (!__builtin_cpu_supports("sse4.2"))
		return;
	crc32c = crc32c_by_processor;
	for (int place = 0; place < 4; place++)
		for (uint32_t byte = 0; byte < 256; byte++)
			stripe_table[place][byte] = crc32c(byte << 8 * place, zeros, STRIPE);
}
#endif

bool
intact(const uint8_t *record)
{
	uint32_t crc = crc32c(~0u, record + RECORD_HEADER, u32(record) - RECORD_HEADER);

	return ~crc32c(crc, record, CRC_AT) == u32(record + CRC_AT);
}

bool
ordinary_page(const uint8_t *header, uint64_t at, uint32_t timeline, uint32_t remaining)
{
	return at % WAL_SEGMENT_BYTES && has_page_magic(header) &&
		   (u16(header + XLP_INFO_AT) & ~REMOVABLE) == (remaining ? CONTINUES : 0) &&
		   (!timeline || u32(header + XLP_TLI_AT) == timeline) &&
		   u64(header + XLP_PAGEADDR_AT) == at && u32(header + XLP_REM_LEN_AT) == remaining;
}

const uint8_t *
whole_record(const uint8_t *data, size_t available, uint64_t at, uint32_t timeline, uint8_t *buffer,
			 size_t *occupied)
{
	size_t on_page = PAGE_BYTES - at % PAGE_BYTES, done = 0, taken = 0;
	uint32_t length;

	if (available < 8)
		return NULL;
	length = u32(data);
	if (length < RECORD_HEADER)
		return NULL;
	*occupied = ((size_t) length + 7) & ~(size_t) 7;
	if (*occupied <= on_page)
		return *occupied <= available ? data : NULL;
	if (length > LONGEST_CROSSING)
		return NULL;
	for (;;)
	{
		size_t part = length - done < on_page ? length - done : on_page;
		size_t padded = (part + 7) & ~(size_t) 7;

		if (taken + padded > available)
			return NULL;
		memcpy(buffer + done, data + taken, part);
		done += part;
		taken += padded;
		if (done == length)
			break;
		if (taken + WAL_PAGE_HEADER > available ||
			!ordinary_page(data + taken, at + taken, timeline, length - (uint32_t) done))
			return NULL;
		taken += WAL_PAGE_HEADER;
		on_page = PAGE_BYTES - WAL_PAGE_HEADER;
	}
	*occupied = taken;
	return buffer;
}

/* Where the main data has the flags (access/heapam_xlog.h); -1: the record has none that matter. */
static int
flags_at(uint8_t rmgr, uint8_t operation)
{
	if (rmgr == RMGR_HEAP)
		switch (operation)
		{
			case HEAP_INSERT:
				return XLH_INSERT_FLAGS_AT;
			case HEAP_DELETE:
			case HEAP_UPDATE:
			case HEAP_HOT_UPDATE:
			case HEAP_LOCK:
				return XLH_FLAGS_AT;
		}
	if (rmgr == RMGR_HEAP2)
		switch (operation)
		{
			case HEAP2_MULTI_INSERT:
				return XLH_MULTI_INSERT_FLAGS_AT;
			case HEAP2_LOCK_UPDATED:
				return XLH_FLAGS_AT;
		}
	return -1;
}

bool
clears_visibility(uint8_t rmgr, uint8_t info, const uint8_t *main, size_t main_bytes,
				  bool two_blocks, struct cleared *cleared)
{
	enum { CLEARED = 0x01, NEW_CLEARED = 0x02 }; /* the second is an update's only */
	uint8_t operation = info & HEAP_OPERATION;
	int at = flags_at(rmgr, operation);
	bool update = rmgr == RMGR_HEAP && (operation == HEAP_UPDATE || operation == HEAP_HOT_UPDATE);

	memset(cleared, 0, sizeof *cleared);
	if (at < 0)
		return true;
	if ((size_t) at >= main_bytes)
		return false;
	if (main[at] & CLEARED) /* HEAP's LOCK and HEAP2's LOCK_UPDATED are the same number */
		cleared->bits[update && two_blocks] = operation == HEAP_LOCK ? ALL_FROZEN : MAP_BITS;
	if (update && main[at] & NEW_CLEARED)
		cleared->bits[0] = MAP_BITS;
	return true;
}
