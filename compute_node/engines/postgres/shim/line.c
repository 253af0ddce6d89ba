/*
 * This process's direct line, near or far (boreal/rpc/direct.py). Nobody inherits one: the postmaster
 * reads no pages.
 *
 * Whatever goes wrong ends the line: what is still on its way must never pass for another answer.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/socket.h>

#include "asking.h"
#include "openssl.h"

enum { SERVED = 1, HANDSHAKE_PATIENCES = 4, READ_AHEAD_BYTES = 128 * 1024 };

static const char protocols[] = "\x0f" "boreal-direct-1";
static const char peer_name[] = "boreal";	/* boreal/rpc/identity.py */

static void *context;			/* NULL: no node can be checked, so no line is far */
static int line = -1;
static void *session;			/* of a far line */
static bool was_late;			/* the last line: the next had better lead elsewhere */

/* While PostgreSQL starts. */
void
prepare_far_lines(void)
{
	const char *authority = getenv("BOREAL_TLS_AUTHORITY");

	if (!authority || !load_openssl())
		return;
	context = openssl.SSL_CTX_new(openssl.TLS_client_method());
	if (!context || openssl.SSL_CTX_load_verify_locations(context, authority, NULL) != 1
		|| openssl.SSL_CTX_ctrl(context, SSL_CTRL_SET_MIN_PROTO_VERSION, TLS1_3_VERSION, NULL) != 1
		|| openssl.SSL_CTX_set_ciphersuites(context, "TLS_AES_128_GCM_SHA256") != 1
		|| openssl.SSL_CTX_set_alpn_protos(context, protocols, sizeof protocols - 1) != 0)
		die_of_openssl("storage nodes cannot be checked against the cluster's authority");
	openssl.SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
	/* Else each record of 16 KiB takes two system calls. */
	openssl.SSL_CTX_ctrl(context, SSL_CTRL_SET_READ_AHEAD, 1, NULL);
	openssl.SSL_CTX_set_default_read_buffer_len(context, READ_AHEAD_BYTES);
}

bool
has_line(void)
{
	return line >= 0;
}

bool
has_far_line(void)
{
	return session != NULL;
}

/* Always false. */
static bool
hang_up(void)
{
	if (session) {
		openssl.SSL_free(session);
		openssl.ERR_clear_error();	/* extensions use the library, too */
	}
	session = NULL;
	NEXT(close)(line);
	line = -1;
	return false;
}

static bool
is_readable_by(int64_t deadline_ms)
{
	struct pollfd end = {.fd = line, .events = POLLIN};
	int ready;

	do {
		const int64_t left_ms = deadline_ms - now_ms();

		ready = poll(&end, 1, left_ms > 0 ? (int) left_ms : 0);
	} while (ready < 0 && errno == EINTR);
	was_late = ready == 0;
	return ready > 0;
}

/* Whether a call of OpenSSL's that did nothing is to be made again. Its sends never have to wait. */
static bool
goes_on(int result, int64_t deadline_ms)
{
	return openssl.SSL_get_error(session, result) == SSL_ERROR_WANT_READ
		&& is_readable_by(deadline_ms);
}

static bool
shake_hands(int64_t deadline_ms)
{
	int result;

	if (!context || !(session = openssl.SSL_new(context)) || openssl.SSL_set_fd(session, line) != 1
		|| openssl.SSL_set1_host(session, peer_name) != 1)
		return false;
	openssl.ERR_clear_error();
	while ((result = openssl.SSL_connect(session)) != 1)
		if (!goes_on(result, deadline_ms))
			return false;
	return true;
}

bool
open_line(int64_t patience_ms)
{
	char ticket[TICKET_BYTES];
	bool is_far;

	line = ask_for_line(was_late, ticket, &is_far);
	was_late = false;
	if (line < 0 || !is_far)
		return line >= 0;
	if (shake_hands(now_ms() + HANDSHAKE_PATIENCES * patience_ms))
		return send_on_line(ticket, sizeof ticket);
	if (!was_late && session)
		dprintf(STDERR_FILENO, "boreal shim: no TLS with a storage node: %s\n", openssl_reason());
	was_late = true;
	return hang_up();
}

bool
send_on_line(const void *message, size_t length)
{
	ssize_t sent;

	if (session) {
		openssl.ERR_clear_error();
		sent = openssl.SSL_write(session, message, (int) length);
	} else
		sent = NEXT(send)(line, message, length, MSG_NOSIGNAL | MSG_DONTWAIT);
	return sent == (ssize_t) length || hang_up();
}

static bool
receive(char *into, size_t length, int64_t deadline_ms)
{
	while (length) {
		const ssize_t got = session ? openssl.SSL_read(session, into, (int) length)
			: NEXT(recv)(line, into, length, MSG_DONTWAIT);

		if (got > 0) {
			into += got;
			length -= (size_t) got;
		} else if (session ? !goes_on((int) got, deadline_ms)
				   : got == 0 || errno != EAGAIN || !is_readable_by(deadline_ms))
			return false;
	}
	return true;
}

/* The answer to what was sent; false if there are no pages in it. */
bool
receive_on_line(char *pages, size_t length, int64_t patience_ms)
{
	const int64_t deadline_ms = now_ms() + patience_ms;
	char verdict;

	if (session)
		openssl.ERR_clear_error();
	if (!is_readable_by(deadline_ms) || !receive(&verdict, 1, deadline_ms)
		|| (verdict == SERVED && !receive(pages, length, deadline_ms)))
		return hang_up();
	return verdict == SERVED;
}
