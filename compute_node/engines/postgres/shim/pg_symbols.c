#include "pg_symbols.h"

struct pg_symbols pg;
pid_t postmaster_pid;

bool
pg_symbols_init(void)
{
	if (!dlsym(RTLD_DEFAULT, "UsedShmemSegAddr"))
		return false;
#define LOOK_UP(type, name, ...)                                                                   \
	if (!(pg.name = (__typeof__(pg.name)) dlsym(RTLD_DEFAULT, #name)))                             \
		die("this PostgreSQL lacks the symbol " #name "; the shim needs version 16");
	POSTGRES_SYMBOLS(LOOK_UP, LOOK_UP)
	postmaster_pid = getpid();
	return true;
}
