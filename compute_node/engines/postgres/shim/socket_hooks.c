/* Interposers for the libc functions with which PostgreSQL talks to clients and publishers. */
#include "common.h"

#include "decoding.h"
#include "handover.h"
#include "interrupts.h"
#include "lease.h"
#include "tls.h"

EXPORT int
accept(int listener, __SOCKADDR_ARG address, socklen_t *restrict length)
{
	const socklen_t room = length ? *length : 0;
	int fd = NEXT(accept)(listener, address, length);
	struct sockaddr_storage peer;
	socklen_t peer_length;

	if (fd < 0 || !is_handover_socket(listener))
		return fd;
	fd = receive_handover(fd, &peer, &peer_length);
	if (peer_length && address.__sockaddr__ && length)
	{
		memcpy(address.__sockaddr__, &peer, room < peer_length ? room : peer_length);
		*length = peer_length;
	}
	return fd;
}

EXPORT ssize_t
recv(int fd, void *buffer, size_t length, int flags)
{
	const ssize_t got = tls_recv(fd, buffer, length, flags);

	if (got > 0 && !wait_for_lease(fd))
	{
		errno = ECONNRESET; /* PostgreSQL checks for interrupts first, and reports the cause */
		return -1;
	}
	return got;
}

EXPORT ssize_t
send(int fd, const void *buffer, size_t length, int flags)
{
	/*
	 * When the postmaster dies, commits stop waiting for the quorum and become visible to other
	 * sessions (SyncRepWaitForLSN, syncrep.c). A result may then hold rows that are not durable.
	 */
	if (has_lease() && postmaster_is_dead())
	{
		errno = EPIPE;
		return -1;
	}
	return wait_before_subscriber_send() ? tls_send(fd, buffer, length, flags) : -1;
}
