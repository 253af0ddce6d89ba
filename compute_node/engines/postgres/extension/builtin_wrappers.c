/*
 * Wrappers for built-in functions. PostgreSQL has no hook for calls of those, so their entries in
 * fmgr_builtins are overwritten.
 */
#include "extension.h"

#include <sys/mman.h>
#include <unistd.h>

#include "utils/memutils.h"

static List *wrapped;

/* The page stays writable, because in a build without RELRO it may hold variables too. */
static void
replace_function(const FmgrBuiltin *entry, PGFunction wrapper)
{
	const uintptr_t page_bytes = sysconf(_SC_PAGESIZE);
	PGFunction *slot = unconstify(PGFunction *, &entry->func);
	MemoryContext outer = MemoryContextSwitchTo(TopMemoryContext);
	WrappedBuiltin *saved = palloc(sizeof *saved);

	*saved = (WrappedBuiltin){entry, *slot};
	wrapped = lappend(wrapped, saved);
	MemoryContextSwitchTo(outer);
	if (mprotect((void *) ((uintptr_t) slot & ~(page_bytes - 1)), page_bytes,
				 PROT_READ | PROT_WRITE) != 0)
		elog(FATAL, "could not wrap the function %s: %m", entry->funcName);
	*slot = wrapper;
}

void
wrap_builtin(const char *name, PGFunction wrapper)
{
	for (const FmgrBuiltin *entry = fmgr_builtins; entry < fmgr_builtins + fmgr_nbuiltins; entry++)
		if (strcmp(entry->funcName, name) == 0 && entry->func != wrapper)
			replace_function(entry, wrapper);
}

/* Only a superuser can define an alias of a built-in function. */
const WrappedBuiltin *
called_builtin(FunctionCallInfo fcinfo)
{
	ListCell *cell;

	foreach(cell, wrapped)
		if (((WrappedBuiltin *) lfirst(cell))->entry->foid == fcinfo->flinfo->fn_oid)
			return lfirst(cell);
	elog(ERROR, "function %u is an alias of a built-in function that Boreal wraps",
		 fcinfo->flinfo->fn_oid);
}
