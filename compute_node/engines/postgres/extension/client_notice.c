/*
 * Tells the agent of a client's login, so that it need not poll (server/client_sessions.py).
 *
 * Only a reader's agent listens. A full or missing pipe loses nothing that matters: the agent also
 * lists the backends every second.
 */
#include "extension.h"

#include <fcntl.h>
#include <unistd.h>

#include "access/xlog.h"
#include "libpq/auth.h"

#define LOGINS_PIPE "boreal/logins.pipe"

static ClientAuthentication_hook_type client_notice_prev_auth_hook;

static void
notify_agent(void)
{
	const int fd = open(LOGINS_PIPE, O_WRONLY | O_NONBLOCK | O_CLOEXEC);

	if (fd < 0)
		return;
	if (write(fd, "", 1) < 0)
		elog(DEBUG1, "could not write to \"%s\": %m", LOGINS_PIPE);
	close(fd);
}

static void
client_notice_on_authenticated(Port *port, int status)
{
	if (status == STATUS_OK && !is_agent_session() && RecoveryInProgress())
		notify_agent();
	if (client_notice_prev_auth_hook)
		client_notice_prev_auth_hook(port, status);
}

void
init_client_notice(void)
{
	client_notice_prev_auth_hook = ClientAuthentication_hook;
	ClientAuthentication_hook = client_notice_on_authenticated;
}
