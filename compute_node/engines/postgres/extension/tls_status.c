/*
 * Shows the shim's TLS (shim/tls.h) in pg_stat_ssl and in the setting "ssl".
 *
 * Port.ssl_in_use and the setting's variable stay off: PostgreSQL would then do TLS itself.
 */
#include "extension.h"

#include <dlfcn.h>

#include "access/xact.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "utils/backend_status.h"
#include "utils/guc_tables.h"

typedef bool (*DescribeTls)(int fd, const char **version, const char **cipher, int *bits);

/* A PostgreSQL that was built without OpenSSL has no place for the status. */
static void
report_tls(void)
{
	const DescribeTls describe = (DescribeTls) dlsym(RTLD_DEFAULT, "boreal_describe_tls");
	volatile PgBackendStatus *entry = MyBEEntry;
	PgBackendSSLStatus status = {0};
	const char *version, *cipher;

	if (!describe || !MyProcPort || !entry || !entry->st_sslstatus ||
		!describe(MyProcPort->sock, &version, &cipher, &status.ssl_bits))
		return;
	strlcpy(status.ssl_version, version, sizeof status.ssl_version);
	strlcpy(status.ssl_cipher, cipher, sizeof status.ssl_cipher);
	PGSTAT_BEGIN_WRITE_ACTIVITY(entry);
	*entry->st_sslstatus = status;
	entry->st_ssl = true;
	PGSTAT_END_WRITE_ACTIVITY(entry);
}

/* A process's first commit ends InitPostgres, which has filled in the backend's status. */
static void
tls_status_on_transaction(XactEvent event, pg_attribute_unused() void *unused)
{
	static bool is_done;

	if (!is_done && event == XACT_EVENT_PRE_COMMIT)
	{
		is_done = true;
		report_tls();
	}
}

static const char *
show_on(void)
{
	return "on";
}

void
init_tls_status(void)
{
	if (!getenv("BOREAL_TLS_CERTIFICATE"))
		return;
	((struct config_bool *) find_option("ssl", false, false, ERROR))->show_hook = show_on;
	RegisterXactCallback(tls_status_on_transaction, NULL);
}
