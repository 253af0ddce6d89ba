#include "handover.h"

#include <fcntl.h>
#include <poll.h>

#include "pg_symbols.h"

enum { MESSAGE_TIMEOUT_MS = 100 };

static struct sockaddr_un handover;				/* empty path: none */
static int last_client = -1, last_carrier = -1; /* in the postmaster */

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

static bool
wait_for_message(int carrier, int64_t deadline_ms)
{
	struct pollfd readable = {.fd = carrier, .events = POLLIN};
	int64_t left_ms = deadline_ms - now_ms();

	/* After a signal the caller retries. */
	return left_ms > 0 && (poll(&readable, 1, (int) left_ms) > 0 || errno == EINTR);
}

/* The descriptor sent on the carrier; -1 if there was none, or more than one. */
static int
receive_descriptor(int carrier)
{
	const int64_t deadline_ms = now_ms() + MESSAGE_TIMEOUT_MS;
	_Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int))];
	char byte;
	struct iovec data = {.iov_base = &byte, .iov_len = 1};
	/* CMSG_LEN leaves room for one. The kernel closes any more, and sets MSG_CTRUNC. */
	struct msghdr message = {.msg_iov = &data,
							 .msg_iovlen = 1,
							 .msg_control = control,
							 .msg_controllen = CMSG_LEN(sizeof(int))};
	const struct cmsghdr *header;
	int descriptor = -1;

	while (recvmsg(carrier, &message, MSG_CMSG_CLOEXEC | MSG_DONTWAIT) < 0)
		if ((errno != EAGAIN && errno != EINTR) || !wait_for_message(carrier, deadline_ms))
			return -1;
	header = CMSG_FIRSTHDR(&message);
	if (header && header->cmsg_level == SOL_SOCKET && header->cmsg_type == SCM_RIGHTS &&
		header->cmsg_len == CMSG_LEN(sizeof(int)))
		memcpy(&descriptor, CMSG_DATA(header), sizeof descriptor);
	if (descriptor >= 0 && message.msg_flags & MSG_CTRUNC)
	{
		NEXT(close)(descriptor);
		descriptor = -1;
	}
	return descriptor;
}

static bool
get_tcp_peer(int descriptor, struct sockaddr_storage *peer, socklen_t *length)
{
	*length = sizeof *peer;
	return getpeername(descriptor, (struct sockaddr *) peer, length) == 0 &&
		   (peer->ss_family == AF_INET || peer->ss_family == AF_INET6);
}

/* Takes ownership of the client; false if the endpoint has withdrawn it. */
static bool
acknowledge(int carrier)
{
	const char byte = 0;

	fcntl(carrier, F_SETFD, FD_CLOEXEC); /* a child program must not keep it open */
	return NEXT(send)(carrier, &byte, sizeof byte, MSG_NOSIGNAL | MSG_DONTWAIT) == sizeof byte;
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
	const int client = receive_descriptor(carrier);

	if (client >= 0 && get_tcp_peer(client, peer, peer_length) && acknowledge(carrier))
	{
		last_client = client;
		last_carrier = carrier;
		return client;
	}
	dprintf(STDERR_FILENO, "boreal shim: %s\n",
			client >= 0 ? "a handed-over connection was withdrawn, or is not TCP"
						: "a handover carried no connection");
	if (client >= 0)
		NEXT(close)(client);
	NEXT(close)(carrier);
	*peer_length = 0;
	return closed_connection();
}

void
handover_on_close(int fd)
{
	if (fd != last_client || fd < 0 || getpid() != postmaster_pid)
		return;
	last_client = -1;
	NEXT(close)(last_carrier);
}
