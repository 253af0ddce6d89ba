/*
 * Recognizes the agent's sessions. Only they log in by "peer" (server/configuration.py).
 *
 * Port.hba cannot tell that: it points into PostmasterContext, which a backend deletes after the
 * login (PostgresMain, postgres.c). MyClientConnectionInfo lasts as long as the process, is set
 * before ClientAuthentication_hook runs, and is copied to a session's parallel workers.
 */
#include "extension.h"

bool
is_agent_session(void)
{
	return MyClientConnectionInfo.authn_id && MyClientConnectionInfo.auth_method == uaPeer;
}
