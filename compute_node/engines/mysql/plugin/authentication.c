/*
 * Two ways to log in without a password.
 *
 * AWSAuthenticationPlugin: the client sends an IAM token, which the agent verifies
 * (compute_node/iam_auth.py). A token is a secret until it expires, so it is requested only over
 * TLS. The client gets the usual "Access denied"; the server's log has the cause.
 *
 * boreal_agent: the peer of the Unix socket has the agent's uid. That uid is an option and is not
 * stored in the volume, because another instance may run under another account.
 */
#define _GNU_SOURCE
#include "plugin.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "agent.h"

enum {
	USER_BYTES = 96,
	TOKEN_BYTES = 4096, /* boreal/security/iam_token.py */
	AGENT_TIMEOUT_S = 5
};

/* --- IAM ------------------------------------------------------------------------------------- */

static int
refuse_token(const char *why)
{
	/* One line: the reason may quote the client, and a further line could pass for a log entry. */
	fprintf(stderr, "An IAM token was not accepted: %.*s.\n", (int) strcspn(why, "\n"), why);
	return LOGIN_REFUSED;
}

static int
authenticate_token(Channel *channel, Login *login)
{
	char request[USER_BYTES + TOKEN_BYTES + 2], answer[ANSWER_BYTES];
	unsigned char *packet;

	if (session_transport(current_session()) != TRANSPORT_TLS)
	{
		raise_error(ER_ACCESS_DENIED_ERROR,
					"Access denied: a login with an IAM token needs TLS (--ssl-mode=REQUIRED)", 0);
		return LOGIN_REFUSED;
	}

	const int packet_bytes = channel->read_packet(channel, &packet);

	if (packet_bytes <= 0)
		return LOGIN_REFUSED;

	const char *token = (const char *) packet;
	const size_t token_bytes = strnlen(token, packet_bytes), user_bytes = strlen(login->user);

	login->password_used = token_bytes > 0;
	if (token_bytes > TOKEN_BYTES || user_bytes > USER_BYTES)
		return refuse_token("it is too long");
	snprintf(request, sizeof request, "%s%c%.*s", login->user, 0, (int) token_bytes, token);
	if (!ask_agent(options.login_socket, AGENT_TIMEOUT_S,
				   (Text){request, user_bytes + token_bytes + 2}, (Text){0}, answer))
		return refuse_token(answer);
	return LOGIN_ACCEPTED;
}

/* --- the agent ------------------------------------------------------------------------------- */

static int
authenticate_agent(Channel *channel, Login *login)
{
	const int client = session_socket(current_session());
	int domain;
	unsigned char *packet;
	struct ucred peer;
	socklen_t domain_bytes = sizeof domain, peer_bytes = sizeof peer;

	if (!login->user && channel->read_packet(channel, &packet) < 0)
		return LOGIN_REFUSED;
	if (getsockopt(client, SOL_SOCKET, SO_DOMAIN, &domain, &domain_bytes) != 0 ||
		domain != AF_UNIX || getsockopt(client, SOL_SOCKET, SO_PEERCRED, &peer, &peer_bytes) != 0)
		return LOGIN_REFUSED;
	return peer.uid == strtoul(options.agent_uid, NULL, 10) ? LOGIN_ACCEPTED : LOGIN_REFUSED;
}

/* --- neither stores a password --------------------------------------------------------------- */

static int
no_hash(char *hash, unsigned *hash_length, const char *password, unsigned password_length)
{
	(void) hash, (void) password, (void) password_length;
	*hash_length = 0;
	return 0;
}

static int
any_hash(char *hash, unsigned length)
{
	(void) hash, (void) length;
	return 0;
}

static int
no_salt(const char *hash, unsigned hash_length, unsigned char *salt, unsigned char *salt_length)
{
	(void) hash, (void) hash_length, (void) salt;
	*salt_length = 0;
	return 0;
}

AuthenticationDescriptor iam_authentication = {
	.interface_version = AUTHENTICATION_INTERFACE,
	.client_plugin = "mysql_clear_password",
	.authenticate = authenticate_token,
	.hash_password = no_hash,
	.validate_hash = any_hash,
	.set_salt = no_salt,
};

AuthenticationDescriptor agent_authentication = {
	.interface_version = AUTHENTICATION_INTERFACE,
	.authenticate = authenticate_agent,
	.hash_password = no_hash,
	.validate_hash = any_hash,
	.set_salt = no_salt,
};
