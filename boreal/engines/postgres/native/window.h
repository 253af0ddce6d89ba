/*
 * Reads the records of one page's index entries from the WAL segment files.
 *
 * log.h has the format, and encrypted_file.c that of encrypted files. Invariant: a record is
 * returned only whole and with a valid CRC. A short or failed read gives none, and Python then
 * reads it.
 *
 * test_native_redo.py compares the resulting pages with those from Python's reader.
 */
#ifndef BOREAL_WINDOW_H
#define BOREAL_WINDOW_H

#include <unistd.h>

#include "run.h"

/* The page headers and the padding of the longest record that is read here. */
enum { MOST_OVERHEAD = (LONGEST_CROSSING / PAGE_BYTES + 1) * WAL_PAGE_HEADER + 8 };

/* The last bytes read from one of the run's files. */
struct window
{
	const struct run *run;
	uint64_t start;
	size_t length;
	uint8_t bytes[LONGEST_CROSSING + MOST_OVERHEAD];
	uint8_t crossing[LONGEST_CROSSING];
};

static inline void
open_window(struct window *window, const struct run *run)
{
	window->run = run;
	window->start = window->length = 0;
}

/* Reads on until the window has `length` bytes, as far as it and the file allow. */
static inline void
extend_window(struct window *window, size_t length)
{
	const size_t wanted = length < sizeof window->bytes ? length : sizeof window->bytes;
	const struct decrypting_reader *reader = window->run->reader;
	const int file = log_at(window->run, window->start);
	const uint64_t offset = window->start % WAL_SEGMENT_BYTES + window->length;
	uint8_t *to = window->bytes + window->length;
	ssize_t got;

	if (wanted <= window->length || offset >= WAL_SEGMENT_BYTES)
		return;
	if (reader)
		got =
			(ssize_t) reader->read(reader, file, window->start + window->length, to,
								   wanted - window->length, sizeof window->bytes - window->length);
	else
		got = pread(file, to, wanted - window->length, (off_t) offset);
	window->length += got > 0 ? (size_t) got : 0;
}

static inline const uint8_t *
record_in_window(struct window *window, uint64_t start, size_t *occupied)
{
	const uint64_t at = start - window->start;

	if (at >= window->length)
		return NULL;
	return whole_record(window->bytes + at, window->length - at, start, 0, window->crossing,
						occupied);
}

/*
 * The complete, verified record of the first of `count` entries, or NULL. It reads `usual_bytes`
 * at first, and also the records of the next entries if they are near.
 */
static inline const uint8_t *
read_record(struct window *window, const uint64_t *entries, size_t count, size_t usual_bytes,
			size_t *occupied)
{
	const uint64_t start = entries[0] & ~(uint64_t) KIND_MASK;
	const uint8_t *record;
	size_t near = 0;

	if (log_at(window->run, start) < 0)
		return NULL;
	if (!(record = record_in_window(window, start, occupied)))
	{
		while (near + 1 < count && entries[near + 1] - start <= PAGE_BYTES)
			near++;
		window->start = start;
		window->length = 0;
		extend_window(window, entries[near] - start + usual_bytes);
		record = record_in_window(window, start, occupied);
	}
	if (!record && window->length >= RECORD_HEADER && u32(window->bytes) <= LONGEST_CROSSING)
	{
		extend_window(window, u32(window->bytes) + MOST_OVERHEAD);
		record = record_in_window(window, start, occupied);
	}
	return record && intact(record) ? record : NULL;
}

#endif
