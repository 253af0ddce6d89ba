/* Wraps a method of InnoDB's handlers or of the binlog, for a call that no event reports. */
#define _GNU_SOURCE
#include "plugin.h"

#include <dlfcn.h>
#include <link.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

size_t
bytes_of_symbol(const void *start)
{
	Dl_info found;
	void *symbol = NULL;

	if (!dladdr1(start, &found, &symbol, RTLD_DL_SYMENT) || !symbol || found.dli_saddr != start)
		return 0;
	return ((const ElfW(Sym) *) symbol)->st_size;
}

/* A callback of dl_iterate_phdr: whether the object has an executable segment at `pointer`. */
static int
is_executable(struct dl_phdr_info *object, size_t size, void *pointer)
{
	(void) size;
	for (int i = 0; i < object->dlpi_phnum; i++)
	{
		const ElfW(Phdr) *segment = &object->dlpi_phdr[i];
		const uintptr_t offset = (uintptr_t) pointer - object->dlpi_addr - segment->p_vaddr;

		if (segment->p_type == PT_LOAD && offset < segment->p_memsz)
			return (segment->p_flags & PF_X) != 0;
	}
	return false;
}

/*
 * The page stays writable, because in a build without RELRO it may hold variables too. It may also
 * hold code: on Arm, constants share a segment with the code unless the build is
 * position-independent, and a page has up to 64 KiB.
 */
bool
make_writable(void *pointer)
{
	const uintptr_t page_bytes = sysconf(_SC_PAGESIZE);
	void *page = (void *) ((uintptr_t) pointer & ~(page_bytes - 1));
	const int execute = dl_iterate_phdr(is_executable, pointer) ? PROT_EXEC : 0;

	return mprotect(page, page_bytes, PROT_READ | PROT_WRITE | execute) == 0;
}

size_t
find_method(const Method *methods, Method method)
{
	const size_t slots = bytes_of_symbol(methods) / sizeof *methods;

	for (size_t slot = VIRTUAL_TABLE_HEADER; slot < slots; slot++)
		if (methods[slot] == method)
			return slot;
	return 0;
}

bool
replace_method(Method *methods, Method original, Method wrapper)
{
	const size_t slot = find_method(methods, original);

	if (!slot || !make_writable(&methods[slot]))
		return false;
	methods[slot] = wrapper;
	return true;
}

Method *
copy_methods(const Method *methods, const Override *overrides)
{
	const size_t bytes = bytes_of_symbol(methods);
	Method *copy = malloc(bytes);

	if (!copy)
		return NULL;
	memcpy(copy, methods, bytes);
	for (; overrides->original; overrides++)
	{
		const size_t slot = find_method(methods, overrides->original);

		if (!slot)
		{
			free(copy);
			return NULL;
		}
		copy[slot] = overrides->wrapper;
	}
	return copy + VIRTUAL_TABLE_HEADER;
}
