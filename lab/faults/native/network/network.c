/*
 * LD_PRELOAD library that leads a process's TCP connections through the lab's proxy.
 *
 * The proxy listens at 127.0.0.1, port LAB_PROXY_PORT. Each connection begins with its original
 * destination: 16 bytes of IPv6 or IPv4-mapped address, then the port, in network byte order.
 */
#define _DEFAULT_SOURCE
#include <errno.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { IPV4_OFFSET = 12, CONNECT_MS = 1000 };

struct __attribute__((packed)) destination
{
	unsigned char address[16];
	in_port_t port;
};

static const struct in6_addr localhost = {.s6_addr = {[10] = 0xff, 0xff, 127, 0, 0, 1}};
static in_port_t proxy_port;

static __attribute__((constructor)) void
begin(void)
{
	const char *port = getenv("LAB_PROXY_PORT");

	proxy_port = port ? htons(atoi(port)) : 0;
}

static int
is_stream(int fd)
{
	int type;

	return !getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &(socklen_t){sizeof type}) &&
		   type == SOCK_STREAM;
}

static int
is_local(const struct destination *to)
{
	return !memcmp(to->address, &localhost, sizeof localhost) ||
		   !memcmp(to->address, &in6addr_loopback, sizeof in6addr_loopback);
}

/* The kernel completes a loopback connection at once, so a non-blocking caller hardly waits. */
static int
connect_to_proxy(int fd, const void *proxy, socklen_t size, const struct destination *to)
{
	if (syscall(SYS_connect, fd, proxy, size) && errno != EINPROGRESS)
		return -1;
	poll(&(struct pollfd){.fd = fd, .events = POLLOUT}, 1, CONNECT_MS);
	if (send(fd, to, sizeof *to, MSG_NOSIGNAL) == sizeof *to)
		return 0;
	errno = ECONNREFUSED;
	return -1;
}

#pragma GCC visibility push(default)

int
connect(int fd, const struct sockaddr *address, socklen_t size)
{
	struct sockaddr_in v4;
	struct sockaddr_in6 v6;
	struct destination to;
	const void *proxy = NULL;

	if (size == sizeof v4 && address->sa_family == AF_INET)
	{
		proxy = memcpy(&v4, address, size);
		memcpy(to.address, &localhost, IPV4_OFFSET);
		memcpy(to.address + IPV4_OFFSET, &v4.sin_addr, sizeof v4.sin_addr);
		to.port = v4.sin_port;
		v4.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
		v4.sin_port = proxy_port;
	}
	else if (size == sizeof v6 && address->sa_family == AF_INET6)
	{
		proxy = memcpy(&v6, address, size);
		memcpy(to.address, &v6.sin6_addr, sizeof v6.sin6_addr);
		to.port = v6.sin6_port;
		v6.sin6_addr = localhost;
		v6.sin6_port = proxy_port;
	}
	if (proxy && proxy_port && !is_local(&to) && is_stream(fd))
		return connect_to_proxy(fd, proxy, size, &to);
	return syscall(SYS_connect, fd, address, size);
}
