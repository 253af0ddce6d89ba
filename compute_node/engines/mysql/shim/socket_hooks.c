/*
 * Interposers for the libc functions with which mysqld talks to clients. With TLS it uses read()
 * and write(), which are in io_hooks.c.
 */
#include "common.h"

#include "binlog_sync.h"
#include "handover.h"
#include "lease.h"
#include "wal.h"

EXPORT int
listen(int fd, int backlog)
{
	const int result = NEXT(listen)(fd, backlog);

	if (result == 0)
		handover_on_listen(fd);
	return result;
}

EXPORT int
poll(struct pollfd *fds, nfds_t count, int timeout_ms)
{
	return handover_poll(fds, count, timeout_ms);
}

EXPORT int
accept(int listener, __SOCKADDR_ARG address, socklen_t *restrict length)
{
	const int client = handover_accept(listener, address.__sockaddr__, length);

	return client >= 0 ? client : NEXT(accept)(listener, address, length);
}

EXPORT ssize_t
recv(int fd, void *buffer, size_t length, int flags)
{
	return hold_for_lease(fd, NEXT(recv)(fd, buffer, length, flags));
}

EXPORT ssize_t
__recv_chk(int fd, void *buffer, size_t length, size_t capacity, int flags)
{
	if (length > capacity)
		abort();
	return recv(fd, buffer, length, flags);
}

EXPORT ssize_t
send(int fd, const void *bytes, size_t length, int flags)
{
	wal_wait_before_reply(fd, binlog_read_position());
	return NEXT(send)(fd, bytes, length, flags);
}
