#include "handover.h"

#include <poll.h>

#include "carrier.h"
#include "pg_symbols.h"

enum { CANCEL_TIMEOUT_MS = 3000 };

static struct sockaddr_un handover;				/* empty path: none */
static int last_client = -1, last_carrier = -1; /* a backend inherits its own */

bool
handover_init(void)
{
	const char *path = getenv("BOREAL_HANDOVER");

	if (!path || !*path)
		return false;
	if (strlen(path) >= sizeof handover.sun_path)
		die("BOREAL_HANDOVER is too long for a Unix socket");
	strcpy(handover.sun_path, path);
	return true;
}

bool
is_handover_socket(int listener)
{
	struct sockaddr_un own = {0};
	socklen_t length = sizeof own;

	return *handover.sun_path && getsockname(listener, (struct sockaddr *) &own, &length) == 0 &&
		   own.sun_family == AF_UNIX &&
		   strncmp(own.sun_path, handover.sun_path, sizeof own.sun_path) == 0;
}

static int
closed_connection(void)
{
	int ends[2];

	if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0)
		return -1;
	NEXT(close)(ends[1]);
	return ends[0];
}

int
receive_handover(int carrier, struct sockaddr_storage *peer, socklen_t *peer_length)
{
	const int client = take_client(carrier, peer, peer_length);

	if (client >= 0)
	{
		last_client = client;
		last_carrier = carrier;
		return client;
	}
	*peer_length = 0;
	return closed_connection();
}

void
return_cancel_request(const void *packet, size_t length)
{
	struct pollfd closed = {.fd = last_carrier, .events = POLLIN};

	if (last_client >= 0 &&
		NEXT(send)(last_carrier, packet, length, MSG_NOSIGNAL | MSG_DONTWAIT) > 0 &&
		shutdown(last_carrier, SHUT_WR) == 0)
		poll(&closed, 1, CANCEL_TIMEOUT_MS);
}

void
handover_on_close(int fd)
{
	if (fd != last_client || fd < 0 || getpid() != postmaster_pid)
		return;
	last_client = -1;
	NEXT(close)(last_carrier);
}
