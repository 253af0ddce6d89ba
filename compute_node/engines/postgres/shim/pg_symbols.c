#include "pg_symbols.h"

struct pg_symbols pg;
pid_t postmaster_pid;

static void *
find_symbol(const char *name)
{
	for (int i = 0; pg_abi.renamed[i].from; i++)
		if (strcmp(name, pg_abi.renamed[i].from) == 0)
			name = pg_abi.renamed[i].to;
	return dlsym(RTLD_DEFAULT, name);
}

bool
pg_symbols_init(void)
{
	if (!dlsym(RTLD_DEFAULT, "UsedShmemSegAddr"))
		return false;
#define LOOK_UP(type, name, ...)                                                                   \
	if (!(pg.name = (__typeof__(pg.name)) find_symbol(#name)))                                     \
		die("this PostgreSQL lacks the symbol " #name "; the shim is for another version");
	POSTGRES_SYMBOLS(LOOK_UP, LOOK_UP)
	postmaster_pid = getpid();
	return true;
}
