/*
 * The shim's part for encryption: the TLS of clients, whatever PostgreSQL was built with.
 *
 * A client that wants TLS begins with SSLRequest (chapter 55.2.10 of PostgreSQL's documentation), and
 * a PostgreSQL whose ssl is off answers 'N'. Where the agent gave us a certificate we make that an 'S',
 * do the handshake, and from then on what PostgreSQL receives and sends goes through OpenSSL. It is
 * what be-secure-openssl.c does, at the same two places: below secure_raw_read and secure_raw_write.
 * PostgreSQL itself takes the session for an unencrypted one (pg_stat_ssl, hostssl in pg_hba.conf),
 * and offers no channel binding. Our module in it asks by boreal_encrypts.
 *
 *  - Only a request that came alone is granted: PostgreSQL refuses a client that sent more before it
 *    was answered ("received unencrypted data after SSL request"), and must go on to do so.
 *  - PostgreSQL tries to receive before it waits for its socket (secure_read), so what OpenSSL has
 *    decrypted and PostgreSQL has not taken yet never waits for more to come.
 *  - OpenSSL may have to receive before it can send (the rest of a client's KeyUpdate, of which half
 *    has come), or the other way round. PostgreSQL would wait for what it asked for itself, and its
 *    socket is ready for that: it would try again at once, for ever. So that is waited for here.
 *  - A handshake takes as long as authentication_timeout lets it: PostgreSQL's handlers of SIGALRM
 *    and SIGTERM end a process that is still at its startup packet (process_startup_packet_die).
 *  - A PostgreSQL that was built with GSSAPI grants that to whoever asks, and then finds that it has no
 *    key. So it does not hear of it: the answer is no, and the client goes on.
 *  - Whoever speaks TLS needs no certificate: clients prove who they are by their passwords.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "openssl.h"

/* What we use of PostgreSQL: latch.h and wait_event.h of version 16. */
enum {
	WL_LATCH_SET = 1 << 0, WL_SOCKET_READABLE = 1 << 1, WL_SOCKET_WRITEABLE = 1 << 2,
	WL_POSTMASTER_DEATH = 1 << 4,
	WAIT_EVENT_CLIENT_READ = 0x06000000, WAIT_EVENT_CLIENT_WRITE = 0x06000001
};
static int (*wait_latch_or_socket)(void *latch, int events, int fd, long timeout_ms, uint32_t shown_as);
static void *const *my_latch;

enum { REQUEST_BYTES = 8 };
static const unsigned char tls_request[REQUEST_BYTES] = {0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f};
static const unsigned char gss_request[REQUEST_BYTES] = {0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x30};

static void *context;			/* NULL: there is no certificate */

/* This process's client: what it asked for, as far as that is not settled. */
static int client = -1;
static bool settled;
static unsigned char first[REQUEST_BYTES];
static size_t received;			/* of it */
static void *session;			/* NULL: not encrypted */

/* ---- at PostgreSQL's start ------------------------------------------------------------------- */

__attribute__((constructor)) static void
start(void)
{
	const char *certificate = getenv("BOREAL_TLS_CERTIFICATE"), *key = getenv("BOREAL_TLS_KEY");

	if (!dlsym(RTLD_DEFAULT, "UsedShmemSegAddr"))
		return;					/* not PostgreSQL */
	if (!load_openssl())
		return;
	if (!certificate || !key)
		die("there is a library for TLS, but no certificate and key");
	wait_latch_or_socket =
		(int (*)(void *, int, int, long, uint32_t)) dlsym(RTLD_DEFAULT, "WaitLatchOrSocket");
	my_latch = dlsym(RTLD_DEFAULT, "MyLatch");
	if (!wait_latch_or_socket || !my_latch)
		die("this PostgreSQL lacks a symbol the shim needs; it is made for version 16");
	context = openssl.SSL_CTX_new(openssl.TLS_server_method());
	if (!context)
		die_of_openssl("OpenSSL gives no context");
	if (openssl.SSL_CTX_use_certificate_chain_file(context, certificate) != 1
		|| openssl.SSL_CTX_use_PrivateKey_file(context, key, SSL_FILETYPE_PEM) != 1
		|| openssl.SSL_CTX_check_private_key(context) != 1)
		die_of_openssl("clients cannot be shown the certificate");
	if (openssl.SSL_CTX_ctrl(context, SSL_CTRL_SET_MIN_PROTO_VERSION, TLS1_2_VERSION, NULL) != 1)
		die("this OpenSSL does not know TLS 1.2");
	/* PostgreSQL sends what is left from another place of its buffer. */
	openssl.SSL_CTX_ctrl(context, SSL_CTRL_MODE,
						 SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER, NULL);
	openssl.SSL_CTX_ctrl(context, SSL_CTRL_SET_SESS_CACHE_MODE, 0, NULL);
	openssl.SSL_CTX_set_options(context, SSL_OP_NO_TICKET | SSL_OP_NO_RENEGOTIATION
								| SSL_OP_IGNORE_UNEXPECTED_EOF);
}

/* ---- the handshake --------------------------------------------------------------------------- */

/* As PostgreSQL does before it ends: the client learns that nobody cut the connection. */
static void
say_goodbye(void)
{
	openssl.SSL_shutdown(session);
}

static bool
shake_hands(void *fresh)
{
	for (;;) {
		struct pollfd ready = {.fd = client};
		int result;

		openssl.ERR_clear_error();
		result = openssl.SSL_accept(fresh);
		if (result == 1)
			return true;
		switch (openssl.SSL_get_error(fresh, result)) {
			case SSL_ERROR_WANT_READ:
				ready.events = POLLIN;
				break;
			case SSL_ERROR_WANT_WRITE:
				ready.events = POLLOUT;
				break;
			case SSL_ERROR_SSL:
				dprintf(STDERR_FILENO, "boreal shim: no TLS with a client: %s\n", openssl_reason());
				return false;
			default:
				return false;	/* it hung up */
		}
		poll(&ready, 1, -1);	/* a signal ends it early; then it is tried once more */
	}
}

/* Grant what was asked for. 1, as if the answer was sent; -1 with errno if there is no connection. */
static ssize_t
grant(void)
{
	const char yes = 'S';
	void *fresh;

	if (NEXT(send)(client, &yes, sizeof yes, MSG_NOSIGNAL) != sizeof yes)
		return -1;
	fresh = openssl.SSL_new(context);
	if (!fresh || openssl.SSL_set_fd(fresh, client) != 1 || !shake_hands(fresh)) {
		openssl.SSL_free(fresh);
		errno = ECONNRESET;
		return -1;
	}
	session = fresh;
	settled = true;
	atexit(say_goodbye);
	return sizeof yes;
}

/* Whether these were the first bytes of the client, and they are no request to be granted. */
static void
look_at(int fd, const unsigned char *data, size_t length)
{
	if (client < 0) {
		client = fd;			/* a process that serves one hears from it first */
		settled = !is_client(fd);
	}
	if (settled || fd != client)
		return;
	if (length <= sizeof first - received)
		memcpy(first + received, data, length);
	received += length;
	if (received > sizeof first
		|| (received == sizeof first && memcmp(first, tls_request, sizeof first) != 0
			&& memcmp(first, gss_request, sizeof first) != 0))
		settled = true;
}

/* Whether a client begins with GSSENCRequest. */
static bool
asks_for_gssapi(int fd, const void *data, size_t length)
{
	return !settled && received == 0 && (client < 0 || fd == client) && length == sizeof gss_request
		&& memcmp(data, gss_request, sizeof gss_request) == 0 && is_client(fd);
}

/* ---- what PostgreSQL receives and sends ------------------------------------------------------ */

/*
 * Whether a call that did nothing is to be made once more: it wanted the other direction first, and
 * that is ready now. Else PostgreSQL is to look at the latch, or for its postmaster: it does so
 * before it calls again, as after its own wait (secure_read, secure_write), and so a session that is
 * told to end does. Our clients' sessions all wait for their sockets; those that do not are
 * walsenders', which clients do not get. (OpenSSL 3.0 answers a KeyUpdate when it sends next, so only
 * sending has been seen to want the other direction.)
 */
static bool
other_way(int result, int wanted, int direction, uint32_t shown_as)
{
	if (result > 0 || openssl.SSL_get_error(session, result) != wanted)
		return false;
	return (wait_latch_or_socket(*my_latch, WL_LATCH_SET | WL_POSTMASTER_DEATH | direction, client,
								 -1, shown_as) & direction) != 0;
}

/* What a call that did nothing tells PostgreSQL. */
static ssize_t
failed(int result)
{
	const int error = errno;

	switch (openssl.SSL_get_error(session, result)) {
		case SSL_ERROR_WANT_READ:
		case SSL_ERROR_WANT_WRITE:
			errno = EWOULDBLOCK;
			return -1;
		case SSL_ERROR_ZERO_RETURN:
			return 0;
		case SSL_ERROR_SYSCALL:
			errno = error ? error : ECONNRESET;
			return -1;
		default:
			errno = ECONNRESET;
			return -1;
	}
}

ssize_t
tls_recv(int fd, void *buffer, size_t length, int flags)
{
	if (session && fd == client) {
		int got;

		do {
			openssl.ERR_clear_error();
			errno = 0;
			got = openssl.SSL_read(session, buffer, length > INT_MAX ? INT_MAX : (int) length);
		} while (other_way(got, SSL_ERROR_WANT_WRITE, WL_SOCKET_WRITEABLE, WAIT_EVENT_CLIENT_READ));
		return got > 0 ? got : failed(got);
	} else {
		ssize_t got = NEXT(recv)(fd, buffer, length, flags);

		if (got > 0 && asks_for_gssapi(fd, buffer, (size_t) got)) {
			if (NEXT(send)(fd, "N", 1, MSG_NOSIGNAL) != 1) {
				errno = ECONNRESET;
				return -1;
			}
			got = NEXT(recv)(fd, buffer, length, flags);
		}
		if (got > 0 && !settled)
			look_at(fd, buffer, (size_t) got);
		return got;
	}
}

/* Whether what comes by this connection is encrypted: by our own handshake, not by anybody's word. */
EXPORT bool
boreal_encrypts(int fd)
{
	return session && fd == client;
}

EXPORT ssize_t
send(int fd, const void *buffer, size_t length, int flags)
{
	if (session && fd == client) {
		int sent;

		do {
			openssl.ERR_clear_error();
			errno = 0;
			sent = openssl.SSL_write(session, buffer, length > INT_MAX ? INT_MAX : (int) length);
		} while (other_way(sent, SSL_ERROR_WANT_READ, WL_SOCKET_READABLE, WAIT_EVENT_CLIENT_WRITE));
		return sent > 0 ? sent : failed(sent);
	}
	if (fd == client && !settled && received == sizeof first && length == 1) {
		if (context && memcmp(first, tls_request, sizeof first) == 0)
			return grant();
		received = 0;			/* no GSSAPI: it may ask for TLS next */
	}
	if (!may_confirm())
		return -1;
	return NEXT(send)(fd, buffer, length, flags);
}
