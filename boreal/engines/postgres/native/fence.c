/* The memory barrier that Python lacks (boreal/system/shared_memory.py). */
#include "log.h"

EXPORT void
boreal_fence(void)
{
	__atomic_thread_fence(__ATOMIC_SEQ_CST);
}
