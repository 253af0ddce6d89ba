/*
 * Aurora's settings rds.force_ssl and rds.logical_replication.
 *
 * "hostssl" in pg_hba.conf cannot enforce the first: TLS is the shim's work (shim/tls.c), so PostgreSQL
 * takes every session for an unencrypted one.
 */
#include "module.h"

#include <dlfcn.h>

#include "libpq/auth.h"
#include "libpq/hba.h"
#include "utils/guc.h"

static bool force_ssl;
static bool logical_replication;

static ClientAuthentication_hook_type next_authenticated;

static bool
uses_tls(const Port *port)
{
	bool		(*encrypts) (int fd) = (bool (*) (int)) dlsym(RTLD_DEFAULT, "boreal_encrypts");

	return port->ssl_in_use || (encrypts && encrypts(port->sock));
}

/* The answer is the same whether the password was right or not. Only the agent logs in by "peer". */
static void
on_authenticated(Port *port, int status)
{
	if (force_ssl && status != STATUS_EOF && port->hba->auth_method != uaPeer && !uses_tls(port))
		ereport(FATAL,
				(errcode(ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION),
				 errmsg("no pg_hba.conf entry for host \"%s\", user \"%s\", database \"%s\", "
						"no encryption", port->remote_host, port->user_name, port->database_name),
				 errdetail("rds.force_ssl is on."),
				 errhint("Connect with sslmode=require, or verify-full.")));
	if (next_authenticated)
		next_authenticated(port, status);
}

void
define_rds_settings(void)
{
	DefineCustomBoolVariable("rds.force_ssl", "Refuses connections without TLS.", NULL,
							 &force_ssl, false, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomBoolVariable("rds.logical_replication",
							 "Has no effect: logical replication is always available.", NULL,
							 &logical_replication, true, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	next_authenticated = ClientAuthentication_hook;
	ClientAuthentication_hook = on_authenticated;
}
