/*
 * Reads a store of pages through a read-only LMDB environment of its own.
 *
 * LMDB forbids a process to open a lock file twice, so this environment has none. Python renews the
 * snapshot after each commit instead (Snapshot in database.py).
 *
 * A row of LMDB maps a key to the location of a record. image_files.py has the format of a
 * location, and image_format.py that of a record.
 *
 * Invariants:
 * - It writes nothing, and uses the snapshot and the open files only under `read_lock`.
 * - A page is returned only if its record verifies against the row's key. Damage is a failed read.
 *
 * image_store.py is the reference, and test_native_reader.py compares the pages of the two.
 */
#include "native_store.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

/* From lmdb.h. */
enum { MDB_RDONLY = 0x20000, MDB_NOTLS = 0x200000, MDB_NOLOCK = 0x400000 };
enum { MDB_LAST = 6, MDB_PREV = 12, MDB_SET_RANGE = 17 };
enum { MDB_NOTFOUND = -30798, MDB_MAP_RESIZED = -30785 };

/* A location's fields, which are big-endian. */
enum { LOCATION_FILE_AT = 0, LOCATION_OFFSET_AT = 4, LOCATION_LENGTH_AT = 8, LOCATION_BYTES = 10 };

enum {
	LARGEST_RECORD = LARGEST_PAGE + 128,
	OPEN_FILES = 256, /* of all stores together */
};

pthread_mutex_t read_lock = PTHREAD_MUTEX_INITIALIZER;

/* A file takes the slot that its store and its number give it. */
static struct open_file
{
	const struct native_store *store; /* NULL: the slot is free */
	uint32_t number;
	int descriptor;
} open_files[OPEN_FILES];

static void
close_file(struct open_file *file)
{
	if (file->store)
		close(file->descriptor);
	file->store = NULL;
}

/* The descriptor of one of the store's files; -1 if it does not open. */
static int
open_file(const struct native_store *store, uint32_t number)
{
	const size_t first_slot = (uintptr_t) store * 0x9E3779B97F4A7C15u >> 32;
	struct open_file *file = &open_files[(first_slot + number) % OPEN_FILES];
	char path[PATH_MAX];

	if (file->store == store && file->number == number)
		return file->descriptor;
	close_file(file);
	if (snprintf(path, sizeof path, "%s/%08X.images", store->directory, number) >= PATH_MAX ||
		(file->descriptor = open(path, O_RDONLY | O_CLOEXEC)) < 0)
		return -1;
	file->store = store;
	file->number = number;
	return file->descriptor;
}

/* It closes the files too, because the commit that follows may have deleted or replaced one. */
static void
end_snapshot(struct native_store *store)
{
	if (store->cursor)
		store->lmdb->cursor_close(store->cursor);
	if (store->transaction)
		store->lmdb->txn_abort(store->transaction);
	store->cursor = store->transaction = NULL;
	for (size_t slot = 0; slot < OPEN_FILES; slot++)
		if (open_files[slot].store == store)
			close_file(&open_files[slot]);
}

static void
close_store(struct native_store *store)
{
	end_snapshot(store);
	if (store->environment)
		store->lmdb->env_close(store->environment);
	store->environment = NULL;
}

static bool
open_environment(struct native_store *store)
{
	const struct lmdb *lmdb = store->lmdb;
	const unsigned flags = MDB_RDONLY | MDB_NOTLS | MDB_NOLOCK;

	return !lmdb->env_create(&store->environment) && !lmdb->env_set_maxdbs(store->environment, 1) &&
		   !lmdb->env_open(store->environment, store->directory, flags, 0);
}

static bool
begin_snapshot(struct native_store *store)
{
	const struct lmdb *lmdb = store->lmdb;
	int error = lmdb->txn_begin(store->environment, NULL, MDB_RDONLY, &store->transaction);
	unsigned table;

	if (error == MDB_MAP_RESIZED && !lmdb->env_set_mapsize(store->environment, 0))
		error = lmdb->txn_begin(store->environment, NULL, MDB_RDONLY, &store->transaction);
	return !error && !lmdb->dbi_open(store->transaction, store->table, 0, &table) &&
		   !lmdb->cursor_open(store->transaction, table, &store->cursor);
}

/* Move to the last commit. If that fails, lookups fail until the next renewal. */
EXPORT void
boreal_store_renew(struct native_store *store)
{
	pthread_mutex_lock(&read_lock);
	end_snapshot(store);
	if (!(store->environment || open_environment(store)) || !begin_snapshot(store))
		close_store(store);
	pthread_mutex_unlock(&read_lock);
}

EXPORT void
boreal_store_close(struct native_store *store)
{
	pthread_mutex_lock(&read_lock);
	close_store(store);
	pthread_mutex_unlock(&read_lock);
}

enum lookup
find_row(const struct native_store *store, struct value key, struct row *row)
{
	int error;

	if (!store->cursor)
		return LOOKUP_FAILED;
	row->key = key;
	error = store->lmdb->cursor_get(store->cursor, &row->key, &row->location, MDB_SET_RANGE);
	if (error == MDB_NOTFOUND)
		error = store->lmdb->cursor_get(store->cursor, &row->key, &row->location, MDB_LAST);
	else if (!error && (row->key.bytes != key.bytes || memcmp(row->key.data, key.data, key.bytes)))
		error = store->lmdb->cursor_get(store->cursor, &row->key, &row->location, MDB_PREV);
	if (error)
		return error == MDB_NOTFOUND ? ROW_ABSENT : LOOKUP_FAILED;
	if (row->key.bytes != key.bytes)
		return LOOKUP_FAILED;
	return memcmp(row->key.data, key.data, PAGE_KEY) ? ROW_ABSENT : ROW_FOUND;
}

bool
read_row(const struct native_store *store, const struct cipher *cipher, const struct row *row,
		 uint8_t *page, size_t page_bytes)
{
	const uint8_t *key = row->key.data, *location = row->location.data;
	const size_t key_bytes = row->key.bytes, head = RECORD_LENGTH_BYTES + key_bytes;
	uint8_t record[LARGEST_RECORD], *value = record + head;
	size_t length;
	int file;

	if (row->location.bytes != LOCATION_BYTES)
		return false;
	length = __builtin_bswap16(u16(location + LOCATION_LENGTH_AT));
	if (length < head || length > sizeof record ||
		(file = open_file(store, __builtin_bswap32(u32(location + LOCATION_FILE_AT)))) < 0 ||
		pread(file, record, length, __builtin_bswap32(u32(location + LOCATION_OFFSET_AT))) !=
			(ssize_t) length)
		return false;
	length -= head;
	if (cipher)
	{
		const struct location aad = {store->aad_prefix, key, strlen(store->aad_prefix), key_bytes};

		if (!decrypt_block(cipher, aad, value, length))
			return false;
		value += CIPHERTEXT_AT;
		length -= CIPHER_OVERHEAD;
	}
	return decode_page(store->decompress, key, key_bytes, value, length, page, page_bytes);
}
