#include "file_table.h"

#include "local_file.h"
#include "pending_redo.h"
#include "wal.h"

enum { CHUNK_DESCRIPTORS = 1 << 16 };

struct file redo_file = {.kind = FILE_REDO, .references = 1, .name = "#innodb_redo"};

static pthread_mutex_t table_lock = PTHREAD_MUTEX_INITIALIZER;
static struct hash_table by_name;
static TAILQ_HEAD(, file) clock_order = TAILQ_HEAD_INITIALIZER(clock_order);
static uint32_t next_number;

/* Chunks never move, so every read and write can look here without a lock. */
static struct descriptor *descriptors[INT_MAX / CHUNK_DESCRIPTORS + 1];

void
file_table_init(uint32_t next)
{
	next_number = next;
}

void
file_table_lock(void)
{
	pthread_mutex_lock(&table_lock);
}

void
file_table_unlock(void)
{
	pthread_mutex_unlock(&table_lock);
}

/* FNV-1a */
static uint64_t
hash_name(const char *name)
{
	uint64_t hash = UINT64_C(0xCBF29CE484222325);

	while (*name)
		hash = (hash ^ (uint8_t) *name++) * UINT64_C(0x100000001B3);
	return hash;
}

struct file *
file_find(const char *name)
{
	for (struct hash_link *link = hash_find(&by_name, hash_name(name)); link;
		 link = hash_find_next(link))
		if (strcmp(CONTAINER_OF(link, struct file, link)->name, name) == 0)
			return CONTAINER_OF(link, struct file, link);
	return NULL;
}

static void
set_name(struct file *file, const char *name)
{
	pthread_mutex_lock(&file->lock); /* for error messages */
	file->name = strcpy(reallocate(file->name, strlen(name) + 1), name);
	pthread_mutex_unlock(&file->lock);
	hash_insert(&by_name, &file->link, hash_name(name));
}

struct file *
file_add(uint32_t number, const char *name)
{
	struct file *file = allocate(sizeof *file);

	file->number = number;
	file->kind = boreal_file_kind(name);
	file->references = 1;
	file->space = NO_SPACE;
	pthread_mutex_init(&file->lock, NULL);
	file->eviction_lock = (pthread_rwlock_t) PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;
	set_name(file, name);
	TAILQ_INSERT_TAIL(&clock_order, file, clock);
	return file;
}

struct file *
file_at_hand(void)
{
	return TAILQ_FIRST(&clock_order);
}

size_t
file_advance_hand(void)
{
	struct file *file = TAILQ_FIRST(&clock_order);

	if (file)
	{
		TAILQ_REMOVE(&clock_order, file, clock);
		TAILQ_INSERT_TAIL(&clock_order, file, clock);
	}
	return by_name.members;
}

static void
release(struct file *file)
{
	if (--file->references > 0)
		return;
	free_extents(file);
	pthread_mutex_destroy(&file->lock);
	free(file->name);
	free(file);
}

struct file *
file_create(const char *name, uint64_t size)
{
	struct file *file = file_add(next_number++, name);
	const uint32_t head[] = {file->number, file->space};

	file->size = size;
	wal_begin(WAL_METADATA);
	wal_item(ITEM_NAME, &file->number, sizeof file->number, name, strlen(name));
	if (size > 0)
		wal_item(ITEM_SIZE, head, sizeof head, &size, sizeof size);
	wal_end();
	return file;
}

/* Takes a file out of the volume. The caller logs that, and releases it. */
static void
detach(struct file *file)
{
	hash_remove(&by_name, &file->link);
	TAILQ_REMOVE(&clock_order, file, clock);
	pthread_mutex_lock(&file->lock);
	file->removed = true;
	pthread_mutex_unlock(&file->lock);
	if (file->space != NO_SPACE)
		pending_forget_space(file->space);
}

static void
add_gone_item(const struct file *file)
{
	const uint32_t head[] = {file->number, file->space};

	wal_item(ITEM_GONE, head, sizeof head, NULL, 0);
}

void
file_remove(struct file *file)
{
	detach(file);
	wal_begin(WAL_METADATA);
	add_gone_item(file);
	wal_end();
	release(file);
}

void
file_rename(struct file *file, const char *name)
{
	struct file *replaced = file_find(name);

	if (replaced == file)
		return;
	if (replaced)
		detach(replaced);
	hash_remove(&by_name, &file->link);
	set_name(file, name);
	wal_begin(WAL_METADATA);
	if (replaced)
		add_gone_item(replaced);
	wal_item(ITEM_NAME, &file->number, sizeof file->number, name, strlen(name));
	wal_end();
	if (replaced)
		release(replaced);
}

void
descriptor_set(int fd, struct descriptor descriptor)
{
	struct descriptor **chunk = &descriptors[fd / CHUNK_DESCRIPTORS];
	struct file *former = descriptor_get(fd).file;

	if (!*chunk)
		__atomic_store_n(chunk, allocate(CHUNK_DESCRIPTORS * sizeof **chunk), __ATOMIC_RELEASE);
	(*chunk)[fd % CHUNK_DESCRIPTORS] = descriptor;
	if (descriptor.file)
		descriptor.file->references++;
	if (former)
		release(former);
}

struct descriptor
descriptor_get(int fd)
{
	const struct descriptor *chunk =
		fd < 0 ? NULL : __atomic_load_n(&descriptors[fd / CHUNK_DESCRIPTORS], __ATOMIC_ACQUIRE);

	return chunk ? chunk[fd % CHUNK_DESCRIPTORS] : (struct descriptor){0};
}
