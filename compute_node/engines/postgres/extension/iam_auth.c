/*
 * IAM database authentication: members of rds_iam log in with a token instead of a password.
 *
 * pg_hba.conf has "trust" lines for "+rds_iam". Before the client is admitted, our hook requests
 * the token and the agent verifies it (compute_node/iam_auth.py). A client that matched such a line
 * is authenticated here or not at all. We test the matched line, not the catalogs, which may have
 * changed since.
 *
 *  - PostgreSQL's "+" also matches a membership with only ADMIN OPTION, which the creator of a role
 *    gets. So the master user is a member of every role it created, and through them of rds_iam.
 *    Such members authenticate by password.
 *  - In a cluster with a master user of its own, the role "boreal" inherits from that user, and the
 *    AWS API logs in as "boreal" by password. That must work when the master user has rds_iam too.
 *  - A token is a secret until it expires, so it is requested only over TLS.
 *  - The client gets Aurora's error message; the server log has the cause.
 *  - With log_connections, PostgreSQL logs "connection authenticated" before the hook runs.
 */
#include "extension.h"

#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#include "access/htup_details.h"
#include "catalog/pg_auth_members.h"
#include "catalog/pg_authid.h"
#include "libpq/auth.h"
#include "libpq/crypt.h"
#include "libpq/hba.h"
#include "libpq/libpq.h"
#include "libpq/sasl.h"
#include "libpq/scram.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "replication/walsender.h"
#include "utils/guc.h"
#include "utils/acl.h"
#include "utils/catcache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

enum {
	PASSWORD_MESSAGE_BYTES = 65535, /* PG_MAX_AUTH_TOKEN_LENGTH (auth.c) */
	TOKEN_BYTES = 4096,				/* boreal/security/iam_token.py */
	ANSWER_BYTES = 512,
	AGENT_TIMEOUT_S = 5
};

static const char yes[] = "yes";

static ClientAuthentication_hook_type iam_auth_prev_auth_hook;
static bool for_replication;

/* --- membership ------------------------------------------------------------------------------ */

static bool
is_for_iam_users(const HbaLine *line)
{
	ListCell *cell;

	if (line->auth_method == uaTrust)
		foreach(cell, line->roles)
			if (strcmp(((const AuthToken *) lfirst(cell))->string, "+" RDS_IAM) == 0)
				return true;
	return false;
}

/* Whether this grant makes "boreal" a member of another master user. */
static bool
is_master_user_grant(const FormData_pg_auth_members *grant)
{
	Oid managers = get_role_oid(RDS_SUPERUSER, true);

	return grant->member == get_role_oid(MASTER_USER, true) && grant->roleid != managers &&
		   SearchSysCacheExists3(AUTHMEMROLEMEM, ObjectIdGetDatum(managers),
								 ObjectIdGetDatum(grant->roleid), ObjectIdGetDatum(grant->member));
}

/* Whether `role` inherits from `other` or can SET ROLE to it, directly or indirectly. */
static bool
inherits_or_can_set(Oid role, Oid other)
{
	List *roles = list_make1_oid(role);
	ListCell *cell;

	foreach(cell, roles)
	{ /* grows, as in roles_is_member_of (acl.c) */
		CatCList *grants = SearchSysCacheList1(AUTHMEMMEMROLE, ObjectIdGetDatum(lfirst_oid(cell)));

		for (int i = 0; i < grants->n_members; i++)
		{
			Form_pg_auth_members grant =
				(Form_pg_auth_members) GETSTRUCT(&grants->members[i]->tuple);

			if ((grant->inherit_option || grant->set_option) && !is_master_user_grant(grant))
				roles = list_append_unique_oid(roles, grant->roleid);
		}
		ReleaseSysCacheList(grants);
	}
	return list_member_oid(roles, other);
}

/*
 * Displaces PostgreSQL's cached membership list. pg_hba.conf filled it before a database was
 * selected, so it lacks pg_database_owner.
 */
static void
reset_membership_cache(Oid iam_users)
{
	if (OidIsValid(iam_users))
		is_member_of_role_nosuper(iam_users, BOOTSTRAP_SUPERUSERID);
}

/* --- the client ------------------------------------------------------------------------------ */

/* Sets system_user, as PostgreSQL's own methods do. */
static void
note_identity(const Port *port, UserAuth method)
{
	MyClientConnectionInfo.authn_id = MemoryContextStrdup(TopMemoryContext, port->user_name);
	MyClientConnectionInfo.auth_method = method;
}

static _Noreturn void
refuse_token(const Port *port, const char *why)
{
	ereport(FATAL, (errcode(ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION),
					errmsg("PAM authentication failed for user \"%s\"", port->user_name),
					errdetail_log("The token was not accepted: %s.", why)));
}

static void
check_password(Port *port)
{
	const char *why = NULL;
	char *secret = get_role_password(port->user_name, &why);
	int status = CheckSASLAuth(&pg_be_scram_mech, port, secret, &why);

	if (status == STATUS_EOF)
		proc_exit(0); /* the client left to prompt for a password */
	if (status != STATUS_OK)
		ereport(FATAL, (errcode(ERRCODE_INVALID_PASSWORD),
						errmsg("password authentication failed for user \"%s\"", port->user_name),
						why ? errdetail_log("%s", why) : 0));
	note_identity(port, uaSCRAM);
}

static const char *
receive_token(Port *port)
{
	StringInfoData message;

	sendAuthRequest(port, AUTH_REQ_PASSWORD, NULL, 0);
	pq_startmsgread();
	switch (pq_getbyte())
	{
		case 'p':
			break;
		case EOF:
			proc_exit(0);
		default:
			ereport(FATAL,
					(errcode(ERRCODE_PROTOCOL_VIOLATION), errmsg("expected password response")));
	}
	initStringInfo(&message);
	if (pq_getmessage(&message, PASSWORD_MESSAGE_BYTES) != 0)
		proc_exit(0); /* pq_getmessage has logged the cause */
	if (strlen(message.data) + 1 != (size_t) message.len)
		ereport(FATAL,
				(errcode(ERRCODE_PROTOCOL_VIOLATION), errmsg("invalid password packet size")));
	return message.data;
}

/* --- the agent ------------------------------------------------------------------------------- */

static int
connect_to_agent(void)
{
	const struct timeval timeout = {.tv_sec = AGENT_TIMEOUT_S};
	struct sockaddr_un agent = {.sun_family = AF_UNIX};
	const char *path = getenv("BOREAL_LOGIN_SOCKET");
	int fd;

	if (!path || strlen(path) >= sizeof agent.sun_path)
		return -1;
	strcpy(agent.sun_path, path);
	fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (fd < 0)
		return -1;
	if (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) == 0 &&
		setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) == 0 &&
		connect(fd, (struct sockaddr *) &agent, sizeof agent) == 0)
		return fd;
	close(fd);
	return -1;
}

/* Reads the agent's answer up to EOF, as a string; false if there is none. */
static bool
read_answer(int agent, char answer[ANSWER_BYTES])
{
	size_t length = 0;

	while (length < ANSWER_BYTES - 1)
	{
		ssize_t got = recv(agent, answer + length, ANSWER_BYTES - 1 - length, 0);

		if (got < 0 && errno != EINTR)
			return false;
		if (got == 0)
			break;
		CHECK_FOR_INTERRUPTS(); /* authentication_timeout, for one */
		length += got > 0 ? (size_t) got : 0;
	}
	answer[length] = '\0';
	return length > 0;
}

/* Sends role and token, each zero-terminated. The answer is `yes`, or the reason for refusal. */
static void
verify_token(const Port *port, const char *token)
{
	const size_t role_size = strlen(port->user_name) + 1, token_size = strlen(token) + 1;
	char request[NAMEDATALEN + TOKEN_BYTES + 1];
	char answer[ANSWER_BYTES];
	int agent;

	if (token_size > TOKEN_BYTES + 1 || role_size > NAMEDATALEN)
		refuse_token(port, "it is too long");
	memcpy(request, port->user_name, role_size);
	memcpy(request + role_size, token, token_size);
	agent = connect_to_agent();
	if (agent < 0 ||
		send(agent, request, role_size + token_size, MSG_NOSIGNAL) !=
			(ssize_t) (role_size + token_size) ||
		!read_answer(agent, answer))
		refuse_token(port, "Boreal's agent does not answer");
	close(agent);
	if (strcmp(answer, yes) != 0)
		refuse_token(port, answer);
}

static void
check_token(Port *port)
{
	if (!uses_tls(port))
		ereport(FATAL, (errcode(ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION),
						errmsg("user \"%s\" can log in over TLS only", port->user_name),
						errdetail("Members of " RDS_IAM
								  " log in with a token, which others must not see."),
						errhint("Connect with sslmode=require, or verify-full.")));
	verify_token(port, receive_token(port));
	if (am_walsender && like_aurora && !for_replication)
		refuse_token(port, "rds.iam_auth_for_replication is off");
	note_identity(port, uaPAM);
}

/* --- the hook -------------------------------------------------------------------------------- */

static void
iam_auth_on_authenticated(Port *port, int status)
{
	if (status == STATUS_OK)
	{
		Oid iam_users = get_role_oid(RDS_IAM, true);

		if (is_for_iam_users(port->hba))
		{
			Oid role = get_role_oid(port->user_name, true);

			if (!OidIsValid(role) || superuser_arg(role))
				refuse_token(port, "superusers do not log in by one");
			if (inherits_or_can_set(role, iam_users))
				check_token(port);
			else
				check_password(port);
		}
		reset_membership_cache(iam_users);
	}
	if (iam_auth_prev_auth_hook)
		iam_auth_prev_auth_hook(port, status);
}

void
init_iam_auth(void)
{
	DefineCustomBoolVariable("rds.iam_auth_for_replication",
							 "Lets replication connections log in with a token.", NULL,
							 &for_replication, false, PGC_SIGHUP, 0, NULL, NULL, NULL);
	iam_auth_prev_auth_hook = ClientAuthentication_hook;
	ClientAuthentication_hook = iam_auth_on_authenticated;
}
