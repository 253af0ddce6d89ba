#include "openssl.h"

struct openssl openssl;

const char *
openssl_reason(void)
{
	const char *why = openssl.ERR_reason_error_string(openssl.ERR_peek_error());

	return why ? why : "no reason given";
}

void
die_with_openssl_error(const char *what)
{
	dprintf(STDERR_FILENO, "boreal shim: %s: %s\n", what, openssl_reason());
	_exit(2);
}

bool
load_openssl(void)
{
	const char *file = getenv("BOREAL_TLS_LIBRARY");
	void *library;

	if (!file || !*file)
		return false;
	library = dlopen(file, RTLD_NOW | RTLD_LOCAL);
	if (!library)
		die("the server cannot load libssl. Install the system's: apt-get install libssl3");
#define LOOK_UP(type, name, arguments)                                                             \
	openssl.name = (type(*) arguments) dlsym(library, #name);                                      \
	if (!openssl.name)                                                                             \
		die("this OpenSSL lacks " #name "; version 1.1.1 or later is required");
	OPENSSL_FUNCTIONS(LOOK_UP)
	openssl.OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT, NULL);
	return true;
}
