/*
 * libssl, for client connections (tls.c) and direct connections (direct_connection.c).
 *
 * The agent finds the system's library. It is loaded when PostgreSQL starts, so every forked
 * process has the key in memory and needs no file. The declarations here replace OpenSSL's headers,
 * and hold from version 1.1.1 on.
 */
#pragma once
#include "common.h"

/* What we use of OpenSSL: ssl.h, tls1.h and err.h. */
#define OPENSSL_FUNCTIONS(function)                                                                \
	function(int, OPENSSL_init_ssl, (uint64_t options, const void *settings)) function(            \
		const void *, TLS_server_method, (void) ) function(const void *, TLS_client_method,        \
														   (void) ) function(void *, SSL_CTX_new,  \
																			 (const void *method)) \
		function(long, SSL_CTX_ctrl, (void *context, int command, long number, void *pointer))     \
			function(uint64_t, SSL_CTX_set_options, (void *context, uint64_t options)) function(   \
				int, SSL_CTX_use_certificate_chain_file,                                           \
				(void *context, const char *path)) function(int, SSL_CTX_use_PrivateKey_file,      \
															(void *context, const char *path,      \
															 int type))                            \
				function(int, SSL_CTX_check_private_key, (const void *context)) function(          \
					int, SSL_CTX_load_verify_locations,                                            \
					(void *context, const char *file,                                              \
					 const char *path)) function(void, SSL_CTX_set_verify,                         \
												 (void *context, int mode, void *callback))        \
					function(int, SSL_CTX_set_ciphersuites, (void *context, const char *names))    \
						function(int, SSL_CTX_set_alpn_protos,                                     \
								 (void *context, const char *names, unsigned length))              \
							function(void, SSL_CTX_set_default_read_buffer_len,                    \
									 (void *context, size_t length)) function(void *, SSL_new,     \
																			  (void *context))     \
								function(void, SSL_free, (void *session))                          \
									function(int, SSL_set_fd, (void *session, int fd)) function(   \
										int, SSL_set1_host,                                        \
										(void *session, const char *name))                         \
										function(int, SSL_accept, (void *session))                 \
											function(int, SSL_connect, (void *session)) function(  \
												int, SSL_read,                                     \
												(void *session, void *buffer, int length))         \
												function(int, SSL_write,                           \
														 (void *session, const void *buffer,       \
														  int length)) function(int, SSL_shutdown, \
																				(void *session))   \
													function(int, SSL_get_error,                   \
															 (const void *session, int result))    \
														function(void, ERR_clear_error, (void) )   \
															function(unsigned long,                \
																	 ERR_peek_error, (void) )      \
																function(const char *,             \
																		 ERR_reason_error_string,  \
																		 (unsigned long code))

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
	SSL_FILETYPE_PEM = 1,
	SSL_VERIFY_PEER = 1,
	SSL_CTRL_SET_READ_AHEAD = 41,
	SSL_CTRL_MODE = 33,
	SSL_CTRL_SET_SESS_CACHE_MODE = 44,
	SSL_CTRL_SET_MIN_PROTO_VERSION = 123,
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
