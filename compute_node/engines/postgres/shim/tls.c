#include "tls.h"

#include <dlfcn.h>
#include <limits.h>
#include <poll.h>

#include "handover.h"
#include "lease_file.h"
#include "openssl.h"
#include "pg_symbols.h"

/* From latch.h and wait_event.h. */
enum {
	WL_LATCH_SET = 1 << 0,
	WL_SOCKET_READABLE = 1 << 1,
	WL_SOCKET_WRITEABLE = 1 << 2,
	WL_POSTMASTER_DEATH = 1 << 4,
	WAIT_EVENT_CLIENT_READ = 0x06000000,
	WAIT_EVENT_CLIENT_WRITE = 0x06000001
};

enum { REQUEST_BYTES = 8 };
static const unsigned char ssl_request[REQUEST_BYTES] = {0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f};
static const unsigned char gss_request[REQUEST_BYTES] = {0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x30};
static const unsigned char cancel_code[] = {0x04, 0xd2, 0x16, 0x2e};
static const char alpn_protocol[] = "postgresql";

/* RFC 8446: a record's type, the length of its header, and the type of the message in it. */
enum { HANDSHAKE_RECORD = 22, RECORD_HEADER_BYTES = 5, CLIENT_HELLO = 1 };

static void *context; /* NULL: there is no certificate */

/* This backend's client, and the state of its SSL negotiation. */
static int client = -1;
static bool negotiated;
static unsigned char first_packet[REQUEST_BYTES];
static size_t received; /* bytes of `first_packet` */
static void *session;	/* NULL: not encrypted */
static bool has_alpn;
static bool has_decrypted;

/* An AlpnCallback. Each offered name follows its length; OpenSSL has checked those. */
static int
choose_protocol(void *ssl, const unsigned char **chosen, unsigned char *length,
				const unsigned char *offered, unsigned offered_bytes, void *unused)
{
	(void) ssl;
	(void) unused;
	for (unsigned at = 0; at < offered_bytes; at += 1u + offered[at])
		if (offered[at] == strlen(alpn_protocol) &&
			memcmp(offered + at + 1, alpn_protocol, offered[at]) == 0)
		{
			*chosen = offered + at + 1;
			*length = offered[at];
			has_alpn = true;
			return SSL_TLSEXT_ERR_OK;
		}
	return SSL_TLSEXT_ERR_NOACK;
}

void
tls_init(void)
{
	const char *certificate = getenv("BOREAL_TLS_CERTIFICATE"), *key = getenv("BOREAL_TLS_KEY");

	if (!load_openssl())
		return;
	if (!certificate || !key)
		die("BOREAL_TLS_LIBRARY is set without a certificate and key");
	context = openssl.SSL_CTX_new(openssl.TLS_server_method());
	if (!context)
		die_with_openssl_error("cannot create an SSL context");
	if (openssl.SSL_CTX_use_certificate_chain_file(context, certificate) != 1 ||
		openssl.SSL_CTX_use_PrivateKey_file(context, key, SSL_FILETYPE_PEM) != 1 ||
		openssl.SSL_CTX_check_private_key(context) != 1)
		die_with_openssl_error("cannot load the server certificate");
	if (openssl.SSL_CTX_ctrl(context, SSL_CTRL_SET_MIN_PROTO_VERSION, TLS1_2_VERSION, NULL) != 1)
		die("this OpenSSL does not support TLS 1.2");
	/* PostgreSQL retries a partial write from another buffer position. */
	openssl.SSL_CTX_ctrl(context, SSL_CTRL_MODE,
						 SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER, NULL);
	openssl.SSL_CTX_ctrl(context, SSL_CTRL_SET_SESS_CACHE_MODE, 0, NULL);
	openssl.SSL_CTX_set_alpn_select_cb(context, choose_protocol, NULL);
	openssl.SSL_CTX_set_options(context, SSL_OP_NO_TICKET | SSL_OP_NO_RENEGOTIATION |
											 SSL_OP_IGNORE_UNEXPECTED_EOF);
}

/* ---- the versions and ciphers that users choose (boreal/engines/postgres/tls_settings.py) ---- */

/* NULL if this PostgreSQL lacks the setting, or it has no value. */
static const char *
setting(const char *name)
{
	const char *(*get)(const char *name, bool missing_ok, bool restrict_privileged) =
		(const char *(*)(const char *, bool, bool) ) dlsym(RTLD_DEFAULT, "GetConfigOption");
	const char *value = get ? get(name, true, false) : NULL;

	/* "none" is the default of a PostgreSQL that was built without OpenSSL. */
	return value && *value && strcmp(value, "none") != 0 ? value : NULL;
}

static bool
setting_is(const char *name, const char *wanted)
{
	const char *value = setting(name);

	return value && strcmp(value, wanted) == 0;
}

/* OpenSSL rejects a whole list for one group that it lacks, such as a post-quantum one. */
static bool
choose_groups(void *ssl)
{
	const char *groups = setting("ssl_groups");
	char rest[256], known[sizeof rest + 1] = "", *position;

	if (!groups)
		return true;
	snprintf(rest, sizeof rest, "%s", groups);
	for (char *name = strtok_r(rest, ":", &position); name; name = strtok_r(NULL, ":", &position))
		if (openssl.SSL_ctrl(ssl, SSL_CTRL_SET_GROUPS_LIST, 0, name) == 1)
			strcat(strcat(known, ":"), name);
	return *known && openssl.SSL_ctrl(ssl, SSL_CTRL_SET_GROUPS_LIST, 0, known + 1) == 1;
}

/* Before PostgreSQL 18 the suites of TLS 1.3 are at the end of ssl_ciphers, as on Aurora. */
static bool
apply_settings(void *ssl)
{
	const char *ciphers = setting("ssl_ciphers");
	const char *listed_suites = ciphers ? strstr(ciphers, "TLS_") : NULL;
	const char *suites = setting("ssl_tls13_ciphers");

	if (!suites)
		suites = listed_suites;
	if (suites && openssl.SSL_set_ciphersuites(ssl, suites) != 1)
		return false;
	if (setting_is("ssl_min_protocol_version", "TLSv1.3") || (ciphers && ciphers == listed_suites))
		openssl.SSL_ctrl(ssl, SSL_CTRL_SET_MIN_PROTO_VERSION, TLS1_3_VERSION, NULL);
	else if (ciphers && openssl.SSL_set_cipher_list(ssl, ciphers) != 1)
		return false;
	if (setting_is("ssl_max_protocol_version", "TLSv1.2"))
		openssl.SSL_ctrl(ssl, SSL_CTRL_SET_MAX_PROTO_VERSION, TLS1_2_VERSION, NULL);
	return choose_groups(ssl);
}

/* ---- the handshake --------------------------------------------------------------------------- */

/* Sends close_notify at exit, as PostgreSQL does. */
static void
shutdown_session(void)
{
	openssl.SSL_shutdown(session);
}

static bool
handshake(void *ssl)
{
	if (!apply_settings(ssl))
	{
		dprintf(STDERR_FILENO, "boreal shim: the settings ssl_* cannot be applied: %s\n",
				openssl_reason());
		return false;
	}
	for (;;)
	{
		struct pollfd ready = {.fd = client};
		int result;

		openssl.ERR_clear_error();
		result = openssl.SSL_accept(ssl);
		if (result == 1)
			return true;
		switch (openssl.SSL_get_error(ssl, result))
		{
			case SSL_ERROR_WANT_READ:
				ready.events = POLLIN;
				break;
			case SSL_ERROR_WANT_WRITE:
				ready.events = POLLOUT;
				break;
			case SSL_ERROR_SSL:
				dprintf(STDERR_FILENO, "boreal shim: TLS handshake with a client failed: %s\n",
						openssl_reason());
				return false;
			default:
				return false; /* the client disconnected */
		}
		poll(&ready, 1, -1); /* retried after a signal */
	}
}

/* Performs the handshake. If that fails, sets errno. */
static bool
start_session(bool needs_alpn)
{
	void *ssl = openssl.SSL_new(context);

	if (!ssl || openssl.SSL_set_fd(ssl, client) != 1 || !handshake(ssl) ||
		(needs_alpn && !has_alpn))
	{
		openssl.SSL_free(ssl);
		errno = ECONNRESET;
		return false;
	}
	session = ssl;
	negotiated = true;
	atexit(shutdown_session);
	return true;
}

/* Replaces PostgreSQL's one-byte reply. Returns what send() would. */
static ssize_t
accept_ssl_request(void)
{
	return NEXT(send)(client, "S", 1, MSG_NOSIGNAL) == 1 && start_session(false) ? 1 : -1;
}

/*
 * Performs the handshake if a ClientHello is the first that this process receives. If that fails,
 * or nothing has arrived yet, sets errno. A subscription's worker may receive a ServerHello first.
 */
static bool
accept_direct_tls(int fd, int flags)
{
	unsigned char head[RECORD_HEADER_BYTES + 1] = {[RECORD_HEADER_BYTES] = CLIENT_HELLO};

	if (NEXT(recv)(fd, head, sizeof head, flags | MSG_PEEK) < 0)
		return false;
	if (head[0] != HANDSHAKE_RECORD || head[RECORD_HEADER_BYTES] != CLIENT_HELLO || !is_tcp(fd))
		return true;
	client = fd;
	return start_session(true);
}

static void
inspect_first_decrypted(const unsigned char *data, size_t length)
{
	has_decrypted = true;
	if (length > REQUEST_BYTES &&
		memcmp(data + sizeof(uint32_t), cancel_code, sizeof cancel_code) == 0)
		return_cancel_request(data, length);
}

/* Collects the client's first packet. Unless it requests encryption, the negotiation is over. */
static void
inspect_first_packet(int fd, const unsigned char *data, size_t length)
{
	if (client < 0)
	{
		client = fd; /* a backend's first recv() is from its client */
		negotiated = !is_tcp(fd);
	}
	if (negotiated || fd != client)
		return;
	if (length <= sizeof first_packet - received)
		memcpy(first_packet + received, data, length);
	received += length;
	if (received > sizeof first_packet ||
		(received == sizeof first_packet &&
		 memcmp(first_packet, ssl_request, sizeof first_packet) != 0 &&
		 memcmp(first_packet, gss_request, sizeof first_packet) != 0))
		negotiated = true;
}

/* Whether the client's first packet is GSSENCRequest. */
static bool
is_gss_request(int fd, const void *data, size_t length)
{
	return !negotiated && received == 0 && (client < 0 || fd == client) &&
		   length == sizeof gss_request && memcmp(data, gss_request, sizeof gss_request) == 0 &&
		   is_tcp(fd);
}

/* ---- what PostgreSQL receives and sends ------------------------------------------------------ */

/*
 * Waits if OpenSSL needs the opposite direction; returns whether to retry. On false, PostgreSQL
 * checks its latch and the postmaster before it calls again (secure_read, secure_write), so the
 * session can still be terminated. Blocking is safe: only walsenders use non-blocking sends, and
 * clients get none. OpenSSL 3.0 answers a KeyUpdate on its next write, so only writes have been
 * seen to need this.
 */
static bool
wait_opposite(int result, int wanted, int direction, uint32_t wait_event)
{
	if (result > 0 || openssl.SSL_get_error(session, result) != wanted)
		return false;
	return (pg.WaitLatchOrSocket(*pg.MyLatch, WL_LATCH_SET | WL_POSTMASTER_DEATH | direction,
								 client, -1, wait_event) &
			direction) != 0;
}

/* Translates a failed OpenSSL call into a return value and errno. */
static ssize_t
translate_error(int result)
{
	const int error = errno;

	switch (openssl.SSL_get_error(session, result))
	{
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
	if (context && client < 0 && !accept_direct_tls(fd, flags))
		return -1;
	if (session && fd == client)
	{
		int got;

		do
		{
			openssl.ERR_clear_error();
			errno = 0;
			got = openssl.SSL_read(session, buffer, length > INT_MAX ? INT_MAX : (int) length);
		} while (
			wait_opposite(got, SSL_ERROR_WANT_WRITE, WL_SOCKET_WRITEABLE, WAIT_EVENT_CLIENT_READ));
		if (got > 0 && !has_decrypted)
			inspect_first_decrypted(buffer, (size_t) got);
		return got > 0 ? got : translate_error(got);
	}
	else
	{
		ssize_t got = NEXT(recv)(fd, buffer, length, flags);

		if (got > 0 && is_gss_request(fd, buffer, (size_t) got))
		{
			if (NEXT(send)(fd, "N", 1, MSG_NOSIGNAL) != 1)
			{
				errno = ECONNRESET;
				return -1;
			}
			got = NEXT(recv)(fd, buffer, length, flags);
		}
		if (got > 0 && !negotiated)
			inspect_first_packet(fd, buffer, (size_t) got);
		return got;
	}
}

/* For the extension: whether this connection completed our TLS handshake. */
EXPORT bool
boreal_is_encrypted(int fd)
{
	return session && fd == client;
}

/* For the extension: the columns of pg_stat_ssl. False if the connection is not encrypted. */
EXPORT bool
boreal_describe_tls(int fd, const char **version, const char **cipher, int *bits)
{
	const void *chosen;

	if (!boreal_is_encrypted(fd))
		return false;
	chosen = openssl.SSL_get_current_cipher(session);
	*version = openssl.SSL_get_version(session);
	*cipher = openssl.SSL_CIPHER_get_name(chosen);
	openssl.SSL_CIPHER_get_bits(chosen, bits);
	return true;
}

ssize_t
tls_send(int fd, const void *buffer, size_t length, int flags)
{
	if (session && fd == client)
	{
		int sent;

		do
		{
			openssl.ERR_clear_error();
			errno = 0;
			sent = openssl.SSL_write(session, buffer, length > INT_MAX ? INT_MAX : (int) length);
		} while (
			wait_opposite(sent, SSL_ERROR_WANT_READ, WL_SOCKET_READABLE, WAIT_EVENT_CLIENT_WRITE));
		return sent > 0 ? sent : translate_error(sent);
	}
	if (fd == client && !negotiated && received == sizeof first_packet && length == 1)
	{
		if (context && memcmp(first_packet, ssl_request, sizeof first_packet) == 0)
			return accept_ssl_request();
		received = 0; /* GSSAPI was declined: SSLRequest may follow */
	}
	return NEXT(send)(fd, buffer, length, flags);
}
