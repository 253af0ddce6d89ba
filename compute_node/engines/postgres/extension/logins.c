/*
 * Members of rds_iam log in with a token in place of a password: IAM database authentication.
 *
 * pg_hba.conf has lines for "+rds_iam" whose method, trust, asks for nothing. Before the client hears
 * that it is in, PostgreSQL calls us, and we ask it for the token; the agent says whether that is good
 * (compute_node/engines/postgres/server/logins.py). So whoever came by such a line is let in here or nowhere. Whether
 * he came by one is not asked of the catalogs: they may have changed since.
 *
 *  - PostgreSQL's "+" means more than having the rights of a role or taking them by SET ROLE. Who makes
 *    a role may administer it, which is a membership, too: the master user is a member of all he made,
 *    and through them of rds_iam. He, and whoever is a member in no other way, gives his password.
 *  - A token is a secret until it expires, so it is asked for over TLS only.
 *  - The client hears what Aurora's clients hear; the log says why.
 *  - With log_connections PostgreSQL notes "connection authenticated" before it calls us.
 */
#include "module.h"

#include <dlfcn.h>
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
#include "utils/acl.h"
#include "utils/catcache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

enum {
	MESSAGE_BYTES = 65535,		/* as PostgreSQL takes of a password (PG_MAX_AUTH_TOKEN_LENGTH, auth.c) */
	TOKEN_BYTES = 4096,			/* boreal/iam_token.py */
	ANSWER_BYTES = 512,
	AGENT_PATIENCE_S = 5
};

static const char yes[] = "yes";

static ClientAuthentication_hook_type next_authenticated;

/* --- who is asked --------------------------------------------------------------------------- */

static bool
is_for_iam_users(const HbaLine *line)
{
	ListCell   *cell;

	if (line->auth_method == uaTrust)
		foreach(cell, line->roles)
			if (strcmp(((const AuthToken *) lfirst(cell))->string, "+" IAM_USERS) == 0)
				return true;
	return false;
}

/* Whether a role has the rights of another or may take them, be it by way of others. */
static bool
has_or_takes(Oid role, Oid other)
{
	List	   *roles = list_make1_oid(role);
	ListCell   *cell;

	foreach(cell, roles) {		/* it grows meanwhile, as in roles_is_member_of (acl.c) */
		CatCList   *grants = SearchSysCacheList1(AUTHMEMMEMROLE, ObjectIdGetDatum(lfirst_oid(cell)));

		for (int i = 0; i < grants->n_members; i++) {
			Form_pg_auth_members grant =
				(Form_pg_auth_members) GETSTRUCT(&grants->members[i]->tuple);

			if (grant->inherit_option || grant->set_option)
				roles = list_append_unique_oid(roles, grant->roleid);
		}
		ReleaseSysCacheList(grants);
	}
	return list_member_oid(roles, other);
}

/*
 * PostgreSQL remembers the answer to its last question of this kind. That of pg_hba.conf was asked
 * before there was a database, whose owner is a member of pg_database_owner.
 */
static void
forget_memberships(Oid iam_users)
{
	if (OidIsValid(iam_users))
		is_member_of_role_nosuper(iam_users, BOOTSTRAP_SUPERUSERID);
}

/* --- what a client says --------------------------------------------------------------------- */

/* What system_user tells, as after PostgreSQL's own methods. */
static void
note_identity(const Port *port, UserAuth method)
{
	MyClientConnectionInfo.authn_id = MemoryContextStrdup(TopMemoryContext, port->user_name);
	MyClientConnectionInfo.auth_method = method;
}

static pg_attribute_noreturn() void
refuse(const Port *port, const char *why)
{
	ereport(FATAL,
			(errcode(ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION),
			 errmsg("PAM authentication failed for user \"%s\"", port->user_name),
			 errdetail_log("The token was not accepted: %s.", why)));
}

static void
check_password(Port *port)
{
	const char *why = NULL;
	char	   *secret = get_role_password(port->user_name, &why);
	int			status = CheckSASLAuth(&pg_be_scram_mech, port, secret, &why);

	if (status == STATUS_EOF)
		proc_exit(0);			/* it hung up, to ask its user for a password */
	if (status != STATUS_OK)
		ereport(FATAL,
				(errcode(ERRCODE_INVALID_PASSWORD),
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
	switch (pq_getbyte()) {
		case 'p':
			break;
		case EOF:
			proc_exit(0);
		default:
			ereport(FATAL,
					(errcode(ERRCODE_PROTOCOL_VIOLATION),
					 errmsg("expected password response")));
	}
	initStringInfo(&message);
	if (pq_getmessage(&message, MESSAGE_BYTES) != 0)
		proc_exit(0);			/* it has said why */
	if (strlen(message.data) + 1 != (size_t) message.len)
		ereport(FATAL,
				(errcode(ERRCODE_PROTOCOL_VIOLATION),
				 errmsg("invalid password packet size")));
	return message.data;
}

static bool
is_encrypted(const Port *port)
{
	bool		(*encrypts) (int fd) = (bool (*) (int)) dlsym(RTLD_DEFAULT, "boreal_encrypts");

	return port->ssl_in_use || (encrypts && encrypts(port->sock));
}

/* --- what the agent says -------------------------------------------------------------------- */

static int
connect_to_agent(void)
{
	const struct timeval patience = {.tv_sec = AGENT_PATIENCE_S};
	struct sockaddr_un agent = {.sun_family = AF_UNIX};
	const char *path = getenv("BOREAL_LOGIN_SOCKET");
	int			fd;

	if (!path || strlen(path) >= sizeof agent.sun_path)
		return -1;
	strcpy(agent.sun_path, path);
	fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (fd < 0)
		return -1;
	if (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience) == 0
		&& setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience) == 0
		&& connect(fd, (struct sockaddr *) &agent, sizeof agent) == 0)
		return fd;
	close(fd);
	return -1;
}

/* All the agent says until it hangs up, as a string; false if that did not come. */
static bool
hear(int agent, char answer[ANSWER_BYTES])
{
	size_t		length = 0;

	while (length < ANSWER_BYTES - 1) {
		ssize_t		got = recv(agent, answer + length, ANSWER_BYTES - 1 - length, 0);

		if (got < 0 && errno != EINTR)
			return false;
		if (got == 0)
			break;
		CHECK_FOR_INTERRUPTS();	/* authentication_timeout, for one */
		length += got > 0 ? (size_t) got : 0;
	}
	answer[length] = '\0';
	return length > 0;
}

/* Role and token, each with its final zero; the answer is `yes`, or why not. */
static void
ask_agent(const Port *port, const char *token)
{
	const size_t role_size = strlen(port->user_name) + 1, token_size = strlen(token) + 1;
	char		question[NAMEDATALEN + TOKEN_BYTES + 1];
	char		answer[ANSWER_BYTES];
	int			agent;

	if (token_size > TOKEN_BYTES + 1 || role_size > NAMEDATALEN)
		refuse(port, "it is too long");
	memcpy(question, port->user_name, role_size);
	memcpy(question + role_size, token, token_size);
	agent = connect_to_agent();
	if (agent < 0
		|| send(agent, question, role_size + token_size, MSG_NOSIGNAL)
		!= (ssize_t) (role_size + token_size)
		|| !hear(agent, answer))
		refuse(port, "Boreal's agent does not answer");
	close(agent);
	if (strcmp(answer, yes) != 0)
		refuse(port, answer);
}

static void
check_token(Port *port)
{
	if (!is_encrypted(port))
		ereport(FATAL,
				(errcode(ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION),
				 errmsg("user \"%s\" can log in over TLS only", port->user_name),
				 errdetail("Members of " IAM_USERS " log in with a token, which others must not see."),
				 errhint("Connect with sslmode=require, or verify-full.")));
	ask_agent(port, receive_token(port));
	note_identity(port, uaPAM);
}

/* --- every login ---------------------------------------------------------------------------- */

static void
on_authenticated(Port *port, int status)
{
	if (status == STATUS_OK) {
		Oid			iam_users = get_role_oid(IAM_USERS, true);

		if (is_for_iam_users(port->hba)) {
			Oid			role = get_role_oid(port->user_name, true);

			if (!OidIsValid(role) || superuser_arg(role))
				refuse(port, "superusers do not log in by one");
			if (has_or_takes(role, iam_users))
				check_token(port);
			else
				check_password(port);
		}
		forget_memberships(iam_users);
	}
	if (next_authenticated)
		next_authenticated(port, status);
}

void
ask_for_tokens(void)
{
	next_authenticated = ClientAuthentication_hook;
	ClientAuthentication_hook = on_authenticated;
}
