/*
 * The fast path of Append: the next WAL bytes, for an open segment file with enough space.
 *
 * Any other request is left untouched for Python (storage_node/log/segment.py).
 *
 * A plain file is PostgreSQL's own WAL segment (log.h), and segment_file.py has the format of its
 * checksum file, the sidecar. encrypted_file.c writes the other kind. A request is a frame
 * (boreal/rpc/frames.py) with an AppendRequest (proto/storage.proto).
 *
 * Invariants:
 * - Only the promised epoch appends, and only at the end of the WAL.
 * - The order is: write, sync, then the sidecar's tail word, the SCL, the VDL and the response. So
 *   nobody learns of WAL that is not durable.
 * - After a failed write or sync, the WAL ends where it did.
 * - Zeros are written only past the end of the WAL.
 *
 * `Segment.stage` and `Segment.flush` are the reference. test_append_fast_path.py compares the two,
 * and sends damaged frames under AddressSanitizer.
 */
#define _GNU_SOURCE
#define _FILE_OFFSET_BITS 64 /* the tests' lossy disk intercepts the 64-bit calls */
#include <time.h>
#include <unistd.h>

#include "append_fast_path.h"
#include "encrypted_file.h"

enum {
	MAX_APPEND_BYTES = 1024 * 1024, /* boreal/rpc/frames.py */
	LENGTH_BYTES = 4,				/* before each message */
	CHECKSUMS_AT = 64,				/* in a file's sidecar */
};

/* A word of the sidecar: the fill level, above the CRC of the partial page. */
enum { TAIL = 2, TAIL_FILLED_SHIFT = 32 };

struct request
{
	const uint8_t *volume, *data;
	size_t volume_bytes, data_bytes;
	uint64_t epoch, membership_epoch, start, vdl, pgmrpl;
};

/* Field numbers with their wire types, of proto/storage.proto and proto/common.proto. */
enum { VARINT = 0, BYTES = 2 };
enum {
	REQUEST_VOLUME = 1 << 3 | BYTES,
	REQUEST_START = 2 << 3 | VARINT,
	REQUEST_DATA = 3 << 3 | BYTES,
	REQUEST_VDL = 4 << 3 | VARINT,
	REQUEST_PGMRPL = 5 << 3 | VARINT,
	VOLUME_ID = 1 << 3 | BYTES,
	VOLUME_EPOCH = 2 << 3 | VARINT,
	VOLUME_MEMBERSHIP_EPOCH = 3 << 3 | VARINT,
	RESPONSE_ACK = 1 << 3 | BYTES,
	ACK_SCL = 1 << 3 | VARINT,
};

static bool
read_varint(const uint8_t **at, const uint8_t *end, uint64_t *value)
{
	*value = 0;
	for (int shift = 0; shift < 63 && *at < end; shift += 7)
	{
		uint8_t byte = *(*at)++;

		*value |= (uint64_t) (byte & 0x7F) << shift;
		if (byte < 0x80)
			return true;
	}
	return false;
}

/* Read the next field; false if it is malformed or repeated. */
static bool
read_field(const uint8_t **at, const uint8_t *end, uint64_t *seen, uint64_t *tag, uint64_t *value)
{
	if (!read_varint(at, end, tag) || *tag >= 64 || *seen >> *tag & 1 ||
		!read_varint(at, end, value))
		return false;
	*seen |= 1ull << *tag;
	return (*tag & 7) == VARINT || ((*tag & 7) == BYTES && *value <= (size_t) (end - *at));
}

static bool
read_volume(const uint8_t *at, const uint8_t *end, struct request *request)
{
	uint64_t seen = 0, tag, value;

	while (at < end)
	{
		if (!read_field(&at, end, &seen, &tag, &value))
			return false;
		if (tag == VOLUME_ID)
		{
			request->volume = at;
			request->volume_bytes = value;
			at += value;
		}
		else if (tag == VOLUME_EPOCH)
			request->epoch = value;
		else if (tag == VOLUME_MEMBERSHIP_EPOCH)
			request->membership_epoch = value;
		else
			return false;
	}
	return true;
}

static bool
read_request(const uint8_t *at, const uint8_t *end, struct request *request)
{
	uint64_t seen = 0, tag, value;

	while (at < end)
	{
		if (!read_field(&at, end, &seen, &tag, &value))
			return false;
		switch (tag)
		{
			case REQUEST_VOLUME:
				if (!read_volume(at, at + value, request))
					return false;
				at += value;
				break;
			case REQUEST_DATA:
				request->data = at;
				request->data_bytes = value;
				at += value;
				break;
			case REQUEST_START:
				request->start = value;
				break;
			case REQUEST_VDL:
				request->vdl = value;
				break;
			case REQUEST_PGMRPL:
				request->pgmrpl = value;
				break;
			default:
				return false;
		}
	}
	return true;
}

/*
 * Whether every WAL page that begins in the data has a magic and the right address. Python has
 * checked the major version when it began the file.
 */
static bool
valid_page_headers(const uint8_t *data, size_t bytes, uint64_t at)
{
	for (size_t first = -at % PAGE_BYTES; first + XLP_PAGEADDR_AT + sizeof(uint64_t) <= bytes;
		 first += PAGE_BYTES)
		if (!has_page_magic(data + first) || u64(data + first + XLP_PAGEADDR_AT) != at + first)
			return false;
	return true;
}

bool
write_all(int file, const void *data, size_t bytes, uint64_t at)
{
	for (size_t done = 0; done < bytes;)
	{
		ssize_t more = pwrite(file, (const uint8_t *) data + done, bytes - done, at + done);

		if (more <= 0)
			return false;
		done += more;
	}
	return true;
}

/* After a small append that ends at `from`, beyond the zeros, write more of them up to `to`. */
void
zero_ahead(struct append_state *append, uint64_t from, uint64_t to, size_t appended_bytes)
{
	static uint8_t zeros[ZEROS_AHEAD];

	if (from <= append->zeroed || appended_bytes >= ZEROS_AHEAD)
		return;
	CHECK_INVARIANT(append->filled < from && from <= to && to - from <= sizeof zeros,
					"only zeros are written ahead, and only past the durable WAL");
	(void) !write_all(append->file, zeros, to - from, from); /* they only save time */
	append->zeroed = to;
}

bool
sync_file(struct append_state *append)
{
	const uint64_t began = now_ns();
	const bool is_synced = fdatasync(append->file) == 0;

	append->sync_ns = now_ns() - began;
	return is_synced;
}

/* Add written bytes to the checksums. */
static void
update_checksums(struct append_state *append, const uint8_t *data, size_t bytes)
{
	uint32_t *checksums = (uint32_t *) ((uint8_t *) append->sidecar + CHECKSUMS_AT);

	while (bytes)
	{
		size_t room = PAGE_BYTES - append->filled % PAGE_BYTES;
		size_t piece = bytes < room ? bytes : room;

		append->crc = (uint32_t) ~crc32c(~(uint32_t) append->crc, data, piece);
		append->filled += piece;
		if (piece == room)
		{
			checksums[append->filled / PAGE_BYTES - 1] = (uint32_t) append->crc;
			append->crc = 0;
		}
		data += piece;
		bytes -= piece;
	}
}

uint64_t
now_ns(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (uint64_t) now.tv_sec * 1000000000 + now.tv_nsec;
}

static uint64_t
load(const uint64_t *word)
{
	return __atomic_load_n(word, __ATOMIC_ACQUIRE);
}

static void
publish(uint64_t *word, uint64_t value)
{
	__atomic_store_n(word, value, __ATOMIC_RELEASE);
}

static uint64_t
max_u64(uint64_t one, uint64_t other)
{
	return one > other ? one : other;
}

/* Write the framed AppendResponse and return its length. */
static int
write_answer(uint8_t *answer, uint64_t scl)
{
	enum { HEAD_BYTES = LENGTH_BYTES + 3 }; /* then the ack's tag and length, and the SCL's tag */
	uint8_t *at = answer + HEAD_BYTES;
	int length;

	for (; scl > 0x7F; scl >>= 7)
		*at++ = scl | 0x80;
	*at++ = scl;
	length = at - answer;
	memcpy(answer,
		   (uint8_t[]){0, 0, 0, length - LENGTH_BYTES, RESPONSE_ACK, length - LENGTH_BYTES - 2,
					   ACK_SCL},
		   HEAD_BYTES);
	return length;
}

/* Whether the frame is one AppendRequest of the current writer and members, starting at the SCL. */
static bool
is_next_append(const uint8_t *volume, size_t volume_bytes, const uint8_t *frame, size_t frame_bytes,
			   const struct append_state *append, struct request *request)
{
	return frame_bytes >= LENGTH_BYTES &&
		   __builtin_bswap32(u32(frame)) == frame_bytes - LENGTH_BYTES &&
		   read_request(frame + LENGTH_BYTES, frame + frame_bytes, request) &&
		   request->volume_bytes == volume_bytes &&
		   memcmp(request->volume, volume, volume_bytes) == 0 && request->epoch == append->epoch &&
		   request->membership_epoch >= append->membership_epoch &&
		   request->start == append->begin + append->filled;
}

/* Whether the frame is the next append, fits the file, and needs no backpressure. */
static bool
is_fast_path(const uint8_t *volume, size_t volume_bytes, const uint8_t *frame, size_t frame_bytes,
			 const struct append_state *append, struct request *request)
{
	uint64_t scl = append->begin + append->filled, end, indexed;

	if (!is_next_append(volume, volume_bytes, frame, frame_bytes, append, request) ||
		!request->data_bytes || request->data_bytes > MAX_APPEND_BYTES ||
		append->filled + request->data_bytes >= WAL_SEGMENT_BYTES ||
		!valid_page_headers(request->data, request->data_bytes, scl))
		return false;
	end = scl + request->data_bytes;
	indexed = max_u64(load(append->shared + SHARED_INDEXED), load(append->shared + SHARED_START));
	return end <= indexed || end - indexed <= append->max_lag;
}

/* Record the request's VDL and PGMRPL. The WAL now ends at `end`. */
static void
note_positions(struct append_state *append, const struct request *request, uint64_t end)
{
	append->writer_vdl = request->vdl;
	append->vdl = max_u64(append->vdl, request->vdl < end ? request->vdl : end);
	if (request->pgmrpl > load(append->shared + SHARED_PGMRPL))
		publish(append->shared + SHARED_PGMRPL, request->pgmrpl);
}

int
keepalive(const uint8_t *volume, size_t volume_bytes, const uint8_t *frame, size_t frame_bytes,
		  struct append_state *append)
{
	struct request request = {0};
	uint64_t scl = append->begin + append->filled;

	if (!is_next_append(volume, volume_bytes, frame, frame_bytes, append, &request) ||
		request.data_bytes)
		return 0;
	note_positions(append, &request, scl);
	publish(append->shared + SHARED_VDL, append->vdl);
	return write_answer(append->answer, scl);
}

/* Durably append to a plain file. After a failure, it may hold bytes up to `written`. */
static bool
append_plain(struct append_state *append, const uint8_t *data, size_t bytes)
{
	const uint64_t filled = append->filled, crc = append->crc, end = filled + bytes;

	append->written = max_u64(append->written, end);
	if (write_all(append->file, data, bytes, filled))
	{
		zero_ahead(append, end, end + -end % ZEROS_AHEAD, bytes);
		update_checksums(append, data, bytes);
		if (sync_file(append))
		{
			publish(append->sidecar + TAIL, end << TAIL_FILLED_SHIFT | append->crc);
			return true;
		}
	}
	append->filled = append->zeroed = filled;
	append->crc = crc;
	return false;
}

/*
 * Durably apply the AppendRequest in a frame, and return the length of the response.
 *
 * 0: it is not for the fast path, or the disk failed. The WAL ends where it did.
 */
EXPORT int
boreal_append(const uint8_t *volume, size_t volume_bytes, const uint8_t *frame, size_t frame_bytes,
			  struct append_state *append)
{
	struct request request = {0};
	uint64_t end;

	CHECK_INVARIANT(append->begin % WAL_SEGMENT_BYTES == 0,
					"a WAL file begins at a segment boundary");
	CHECK_INVARIANT(!append->sidecar != !append->encrypted,
					"a WAL file is either plain or encrypted");
	if (!is_fast_path(volume, volume_bytes, frame, frame_bytes, append, &request) ||
		!(append->encrypted ? append_encrypted : append_plain)(append, request.data,
															   request.data_bytes))
		return 0;
	end = append->begin + append->filled;
	publish(append->shared + SHARED_SCL, end);
	note_positions(append, &request, end);
	publish(append->shared + SHARED_VDL, append->vdl);
	return write_answer(append->answer, end);
}
