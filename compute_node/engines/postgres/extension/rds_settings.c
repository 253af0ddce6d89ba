/*
 * Aurora's settings rds.force_ssl, rds.accepted_password_auth_method and rds.logical_replication,
 * and the agent's eviction limit.
 *
 * "hostssl" in pg_hba.conf cannot enforce the first: the shim does TLS (shim/tls.h), so PostgreSQL
 * authenticates every session as unencrypted.
 */
#include "extension.h"

#include <dlfcn.h>

#include "libpq/auth.h"
#include "libpq/crypt.h"
#include "libpq/hba.h"
#include "utils/guc.h"

static const struct config_enum_entry password_methods[] = {
	{"md5+scram", true, false},
	{"scram", false, false},
	{NULL, 0, false},
};

static bool force_ssl;
static int accepts_md5;
static bool logical_replication;
static int eviction_limit_mib;

static ClientAuthentication_hook_type rds_settings_prev_auth_hook;

bool
uses_tls(const Port *port)
{
	bool (*shim_tls)(int fd) = (bool (*)(int)) dlsym(RTLD_DEFAULT, "boreal_is_encrypted");

	return port->ssl_in_use || (shim_tls && shim_tls(port->sock));
}

static bool
used_md5(const Port *port)
{
	const char *unused;
	const char *secret =
		port->hba->auth_method == uaMD5 ? get_role_password(port->user_name, &unused) : NULL;

	return secret && get_password_type(secret) == PASSWORD_TYPE_MD5;
}

/* The errors do not reveal whether the password was right. */
static void
rds_settings_on_authenticated(Port *port, int status)
{
	if (force_ssl && status != STATUS_EOF && !is_agent_session() && !uses_tls(port))
		ereport(FATAL,
				(errcode(ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION),
				 errmsg("no pg_hba.conf entry for host \"%s\", user \"%s\", database \"%s\", "
						"no encryption",
						port->remote_host, port->user_name, port->database_name),
				 errdetail("rds.force_ssl is on."),
				 errhint("Connect with TLS, as by sslmode=require, or set the parameter "
						 "rds.force_ssl to 0. See `boreal docs connecting`.")));
	if (!accepts_md5 && status != STATUS_EOF && used_md5(port))
		ereport(FATAL,
				(errcode(ERRCODE_INVALID_PASSWORD),
				 errmsg("password authentication failed for user \"%s\"", port->user_name),
				 errdetail_log("Its password is an MD5 hash, and rds.accepted_password_auth_method "
							   "is scram. Set the password again.")));
	if (rds_settings_prev_auth_hook)
		rds_settings_prev_auth_hook(port, status);
}

void
init_rds_settings(void)
{
	DefineCustomBoolVariable("rds.force_ssl", "Refuses connections without TLS.", NULL, &force_ssl,
							 false, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomEnumVariable("rds.accepted_password_auth_method",
							 "Sets the kinds of passwords that can log in.", NULL, &accepts_md5,
							 true, password_methods, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomBoolVariable("rds.logical_replication", "Enables logical decoding.", NULL,
							 &logical_replication, false, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	/* The agent reads the value itself; it is here only to be shown. */
	DefineCustomIntVariable("boreal.storage_eviction_limit",
							"Sets the MiB of WAL that are kept for a storage node that lags.",
							"0 is 1 GiB, or a tenth of the database if that is more.",
							&eviction_limit_mib, 0, 0, 1024 * 1024, PGC_SIGHUP, 0, NULL, NULL,
							NULL);
	rds_settings_prev_auth_hook = ClientAuthentication_hook;
	ClientAuthentication_hook = rds_settings_on_authenticated;
}
