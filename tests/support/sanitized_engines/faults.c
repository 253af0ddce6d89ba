/* A library with one fault, the function that the macro FAULT names. It runs at the loading. */
#include "postgres.h"

#include <limits.h>

#include "utils/memutils.h"

static inline int
read_after_pfree(void)
{
	int *number = palloc0(sizeof *number);

	pfree(number);
	return *number;
}

static inline int
read_after_reset(void)
{
	MemoryContext context = AllocSetContextCreate(NULL, "fault", ALLOCSET_DEFAULT_SIZES);
	int *number = MemoryContextAllocZero(context, sizeof *number);

	MemoryContextReset(context);
	return *number;
}

static inline int
read_beyond_chunk(void)
{
	int *numbers = palloc0(6 * sizeof *numbers);

	return numbers[6];
}

static inline int
read_after_my_free(void)
{
	extern int *my_malloc(unsigned key, size_t size, int flags) __asm__("_Z9my_mallocjmi");
	extern void my_free(void *) __asm__("_Z7my_freePv");
	int *number = my_malloc(0, sizeof *number, 0);

	my_free(number);
	return *number;
}

static inline int
overflow(void)
{
	int number = INT_MAX;

	return number + 1;
}

__attribute__((constructor)) static void
run_fault(void)
{
	FAULT();
}
