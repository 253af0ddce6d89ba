#include "direct_connection.h"

#include <poll.h>

#include "agent_client.h"
#include "openssl.h"

enum { SERVED = 1, HANDSHAKE_TIMEOUTS = 4, READ_AHEAD_BYTES = 128 * 1024 };

static const char protocols[] = "\x0f"
								"boreal-direct-1";
static const char peer_name[] = "boreal"; /* boreal/rpc/identity.py */

static void *context; /* NULL: no CA certificate, so no TCP connections */
static int node = -1;
static void *session;  /* TLS; NULL for a Unix socket */
static bool timed_out; /* the next connection should go to another node */

void
direct_connection_init(void)
{
	const char *authority = getenv("BOREAL_TLS_AUTHORITY");

	if (!authority || !load_openssl())
		return;
	context = openssl.SSL_CTX_new(openssl.TLS_client_method());
	if (!context || openssl.SSL_CTX_load_verify_locations(context, authority, NULL) != 1 ||
		openssl.SSL_CTX_ctrl(context, SSL_CTRL_SET_MIN_PROTO_VERSION, TLS1_3_VERSION, NULL) != 1 ||
		openssl.SSL_CTX_set_ciphersuites(context, "TLS_AES_128_GCM_SHA256") != 1 ||
		openssl.SSL_CTX_set_alpn_protos(context, protocols, sizeof protocols - 1) != 0)
		die_with_openssl_error("cannot load the cluster's CA certificate");
	openssl.SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
	/* Else each record of 16 KiB takes two system calls. */
	openssl.SSL_CTX_ctrl(context, SSL_CTRL_SET_READ_AHEAD, 1, NULL);
	openssl.SSL_CTX_set_default_read_buffer_len(context, READ_AHEAD_BYTES);
}

bool
direct_is_connected(void)
{
	return node >= 0;
}

bool
direct_is_tcp(void)
{
	return session != NULL;
}

/* Returns false. */
static bool
disconnect(void)
{
	if (session)
	{
		openssl.SSL_free(session);
		openssl.ERR_clear_error(); /* extensions use the library, too */
	}
	session = NULL;
	NEXT(close)(node);
	node = -1;
	return false;
}

static bool
wait_until_readable(int64_t deadline_ms)
{
	struct pollfd end = {.fd = node, .events = POLLIN};
	int ready;

	do
	{
		const int64_t left_ms = deadline_ms - now_ms();

		ready = poll(&end, 1, left_ms > 0 ? (int) left_ms : 0);
	} while (ready < 0 && errno == EINTR);
	timed_out = ready == 0;
	return ready > 0;
}

/* Whether to retry a failed OpenSSL call. Writes are small and never block. */
static bool
should_retry(int result, int64_t deadline_ms)
{
	return openssl.SSL_get_error(session, result) == SSL_ERROR_WANT_READ &&
		   wait_until_readable(deadline_ms);
}

static bool
handshake(int64_t deadline_ms)
{
	int result;

	if (!context || !(session = openssl.SSL_new(context)) ||
		openssl.SSL_set_fd(session, node) != 1 || openssl.SSL_set1_host(session, peer_name) != 1)
		return false;
	openssl.ERR_clear_error();
	while ((result = openssl.SSL_connect(session)) != 1)
		if (!should_retry(result, deadline_ms))
			return false;
	return true;
}

bool
direct_connect(int64_t timeout_ms)
{
	char ticket[TICKET_BYTES];
	bool has_ticket;

	node = agent_connect_direct(timed_out, ticket, &has_ticket);
	timed_out = false;
	if (node < 0 || !has_ticket)
		return node >= 0;
	if (handshake(now_ms() + HANDSHAKE_TIMEOUTS * timeout_ms))
		return direct_send(ticket, sizeof ticket);
	if (!timed_out && session)
		dprintf(STDERR_FILENO, "boreal shim: TLS handshake with a storage node failed: %s\n",
				openssl_reason());
	timed_out = true;
	return disconnect();
}

bool
direct_send(const void *message, size_t length)
{
	ssize_t sent;

	if (session)
	{
		openssl.ERR_clear_error();
		sent = openssl.SSL_write(session, message, (int) length);
	}
	else
		sent = NEXT(send)(node, message, length, MSG_NOSIGNAL | MSG_DONTWAIT);
	return sent == (ssize_t) length || disconnect();
}

static bool
receive(char *into, size_t length, int64_t deadline_ms)
{
	while (length)
	{
		const ssize_t got = session ? openssl.SSL_read(session, into, (int) length)
									: NEXT(recv)(node, into, length, MSG_DONTWAIT);

		if (got > 0)
		{
			into += got;
			length -= (size_t) got;
		}
		else if (session ? !should_retry((int) got, deadline_ms)
						 : got == 0 || errno != EAGAIN || !wait_until_readable(deadline_ms))
			return false;
	}
	return true;
}

bool
direct_receive(char *pages, size_t length, int64_t timeout_ms)
{
	const int64_t deadline_ms = now_ms() + timeout_ms;
	char status;

	if (session)
		openssl.ERR_clear_error();
	if (!wait_until_readable(deadline_ms) || !receive(&status, 1, deadline_ms) ||
		(status == SERVED && !receive(pages, length, deadline_ms)))
		return disconnect();
	return status == SERVED;
}
