/* The sanitizers' options. They are compiled in, because a server gets a clean environment. */
#include <sanitizer/common_interface_defs.h>
#include <stdlib.h>

#define REPORT_PATH REPORTS "/report"

extern void __asan_init(void);

/* GCC's UBSan prints its report to stderr, and only the summary to AddressSanitizer's file. */
static const char ubsan_options[] =
	"abort_on_error=1:print_stacktrace=1:print_summary=1:report_error_type=1:log_path=" REPORT_PATH;

/*
 * This library precedes the runtime, and the agent loads MySQL's shim with dlopen, so the link
 * order is not checked. An abort makes the report a crash in the server's log too.
 */
const char *
__asan_default_options(void)
{
	return "verify_asan_link_order=0:abort_on_error=1:detect_leaks=0:quarantine_size_mb=32";
}

const char *
__ubsan_default_options(void)
{
	return ubsan_options;
}

__attribute__((constructor)) static void
set_other_options(void)
{
	/* With the option log_path, the runtime would call the shim's mkdir before it is ready. */
	__asan_init();
	__sanitizer_set_report_path(REPORT_PATH);
	/* PostgreSQL has a __ubsan_default_options of its own, which returns this variable. */
	setenv("UBSAN_OPTIONS", ubsan_options, 1);
}
