/* The run-time check of Boreal's C code. Unlike assert(), it is active in every build. */
#ifndef BOREAL_INVARIANT_H
#define BOREAL_INVARIANT_H

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

/*
 * Abort the process unless `condition` holds. `name` states the invariant in words. Put the check
 * before the write that a violation would make wrong.
 *
 * Check only what Boreal's own code guarantees. Damaged or hostile input, data of an earlier
 * release and a failed system call must stay errors: all six storage nodes read the same WAL, so
 * an abort at one of its records would make the volume unreadable.
 */
#define CHECK_INVARIANT(condition, name)                                                           \
	((condition) ? (void) 0 : invariant_violated(name, #condition, __FILE__, __LINE__))

__attribute__((cold)) static inline _Noreturn void
invariant_violated(const char *name, const char *condition, const char *file, int line)
{
	dprintf(STDERR_FILENO,
			"boreal: %s:%d: invariant violated: %s (%s). This is a bug in Boreal; please report "
			"it\n",
			file, line, name, condition);
	/* mysqld's handler would call back into the shim, whose locks this thread may hold. */
	signal(SIGABRT, SIG_DFL);
	abort();
}

#endif
