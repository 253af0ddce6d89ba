/*
 * Makes PostgreSQL get each chunk of an AllocSet from malloc, where AddressSanitizer tracks it.
 * Otherwise a chunk stays addressable after pfree, and so does a context's first block after the
 * context's reset or deletion.
 *
 * AllocSetAlloc (aset.c) already does that for chunks above a context's allocChunkLimit. This file
 * is linked into the extension, and wraps that method to set the limit to 0.
 */
#include "postgres.h"

#include <sys/mman.h>
#include <unistd.h>

#include "nodes/memnodes.h"
#include "utils/memutils.h"

#if PG_VERSION_NUM >= 170000
typedef uint32 BlockBytes;
#define PARAMETERS MemoryContext context, Size size, int flags
#define ARGUMENTS context, size, flags
#else
typedef Size BlockBytes;
#define PARAMETERS MemoryContext context, Size size
#define ARGUMENTS context, size
#endif

/* The start of AllocSetContext, which is private to aset.c. */
typedef struct
{
	MemoryContextData header;
	void *blocks, *freelist[11];
	BlockBytes initBlockSize, maxBlockSize, nextBlockSize, allocChunkLimit;
} AllocSetStart;

static void *(*alloc_set_alloc)(PARAMETERS);

static void *
alloc_separately(PARAMETERS)
{
	((AllocSetStart *) context)->allocChunkLimit = 0;
	return alloc_set_alloc(ARGUMENTS);
}

__attribute__((constructor)) static void
wrap_alloc_set_alloc(void)
{
	const AllocSetStart *top = (AllocSetStart *) TopMemoryContext;
	MemoryContextMethods *methods = (MemoryContextMethods *) TopMemoryContext->methods;
	const uintptr_t page_bytes = sysconf(_SC_PAGESIZE);
	void *page = (void *) TYPEALIGN_DOWN(page_bytes, &methods->alloc);

	if (top->maxBlockSize != ALLOCSET_DEFAULT_MAXSIZE ||
		top->allocChunkLimit != ALLOCSET_SEPARATE_THRESHOLD)
		elog(FATAL, "AllocSetStart does not match this version's AllocSetContext");
	/* Where constants share a segment with the code, the page must stay executable. */
	if (mprotect(page, page_bytes, PROT_READ | PROT_WRITE | PROT_EXEC) != 0)
		elog(FATAL, "could not make the methods of AllocSet writable: %m");
	alloc_set_alloc = methods->alloc;
	methods->alloc = alloc_separately;
}
