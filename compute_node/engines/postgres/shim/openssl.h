/*
 * libssl, for client connections (tls.c) and direct connections (direct_connection.c).
 *
 * The agent finds the system's library. It is loaded when PostgreSQL starts, so every forked
 * process has the key in memory and needs no file. The declarations here replace OpenSSL's headers,
 * and hold from version 1.1.1 on.
 */
#pragma once
#include "common.h"

typedef int (*AlpnCallback)(void *session, const unsigned char **chosen, unsigned char *length,
							const unsigned char *offered, unsigned offered_bytes, void *data);

/* What we use of OpenSSL: ssl.h, tls1.h and err.h. */
/* clang-format off */
#define OPENSSL_FUNCTIONS(F) \
	F(int, OPENSSL_init_ssl, (uint64_t options, const void *settings)) \
	F(const void *, TLS_server_method, (void)) \
	F(const void *, TLS_client_method, (void)) \
	F(void *, SSL_CTX_new, (const void *method)) \
	F(long, SSL_CTX_ctrl, (void *context, int command, long number, void *pointer)) \
	F(uint64_t, SSL_CTX_set_options, (void *context, uint64_t options)) \
	F(int, SSL_CTX_use_certificate_chain_file, (void *context, const char *path)) \
	F(int, SSL_CTX_use_PrivateKey_file, (void *context, const char *path, int type)) \
	F(int, SSL_CTX_check_private_key, (const void *context)) \
	F(int, SSL_CTX_load_verify_locations, (void *context, const char *file, const char *path)) \
	F(void, SSL_CTX_set_verify, (void *context, int mode, void *callback)) \
	F(int, SSL_CTX_set_ciphersuites, (void *context, const char *names)) \
	F(int, SSL_CTX_set_alpn_protos, (void *context, const char *names, unsigned length)) \
	F(void, SSL_CTX_set_alpn_select_cb, (void *context, AlpnCallback choose, void *data)) \
	F(void, SSL_CTX_set_default_read_buffer_len, (void *context, size_t length)) \
	F(void *, SSL_new, (void *context)) \
	F(void, SSL_free, (void *session)) \
	F(long, SSL_ctrl, (void *session, int command, long number, void *pointer)) \
	F(int, SSL_set_cipher_list, (void *session, const char *names)) \
	F(int, SSL_set_ciphersuites, (void *session, const char *names)) \
	F(int, SSL_set_fd, (void *session, int fd)) \
	F(int, SSL_set1_host, (void *session, const char *name)) \
	F(int, SSL_accept, (void *session)) \
	F(int, SSL_connect, (void *session)) \
	F(int, SSL_read, (void *session, void *buffer, int length)) \
	F(int, SSL_write, (void *session, const void *buffer, int length)) \
	F(int, SSL_shutdown, (void *session)) \
	F(int, SSL_get_error, (const void *session, int result)) \
	F(const char *, SSL_get_version, (const void *session)) \
	F(const void *, SSL_get_current_cipher, (const void *session)) \
	F(const char *, SSL_CIPHER_get_name, (const void *cipher)) \
	F(int, SSL_CIPHER_get_bits, (const void *cipher, int *algorithm_bits)) \
	F(void, ERR_clear_error, (void)) \
	F(unsigned long, ERR_peek_error, (void)) \
	F(const char *, ERR_reason_error_string, (unsigned long code))
/* clang-format on */

extern struct openssl
{
#define AS_MEMBER(type, name, arguments) type(*name) arguments;
	OPENSSL_FUNCTIONS(AS_MEMBER)
} openssl;

enum {
	SSL_ERROR_SSL = 1,
	SSL_ERROR_WANT_READ = 2,
	SSL_ERROR_WANT_WRITE = 3,
	SSL_ERROR_SYSCALL = 5,
	SSL_ERROR_ZERO_RETURN = 6,
	SSL_TLSEXT_ERR_OK = 0,
	SSL_TLSEXT_ERR_NOACK = 3,
	SSL_FILETYPE_PEM = 1,
	SSL_VERIFY_PEER = 1,
	SSL_CTRL_SET_READ_AHEAD = 41,
	SSL_CTRL_MODE = 33,
	SSL_CTRL_SET_SESS_CACHE_MODE = 44,
	SSL_CTRL_SET_GROUPS_LIST = 92,
	SSL_CTRL_SET_MIN_PROTO_VERSION = 123,
	SSL_CTRL_SET_MAX_PROTO_VERSION = 124,
	SSL_MODE_ENABLE_PARTIAL_WRITE = 1,
	SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER = 2,
	TLS1_2_VERSION = 0x0303,
	TLS1_3_VERSION = 0x0304
};
#define OPENSSL_INIT_NO_ATEXIT UINT64_C(0x00080000)		/* tls.c shuts down at exit */
#define SSL_OP_IGNORE_UNEXPECTED_EOF (UINT64_C(1) << 7) /* the protocol marks its own end */
#define SSL_OP_NO_TICKET (UINT64_C(1) << 14)			/* as in PostgreSQL */
#define SSL_OP_NO_RENEGOTIATION (UINT64_C(1) << 30)

/* False if the agent names no library. Call only at startup. */
bool load_openssl(void);

/* The reason for OpenSSL's last failure. */
const char *openssl_reason(void);
void die_with_openssl_error(const char *what);
