/* A non-blocking connection, with or without TLS, that C and Python use in turns. */
#ifndef BOREAL_CHANNEL_H
#define BOREAL_CHANNEL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/* Must match Channel (boreal/rpc/channel.py). The functions are those of the system's libssl. */
struct channel
{
	int64_t socket;
	void *tls; /* OpenSSL's session, after its handshake; NULL without TLS */
	int (*SSL_read)(void *tls, void *into, int bytes);
	int (*SSL_write)(void *tls, const void *data, int bytes);
	int (*SSL_get_error)(const void *tls, int result);
	int (*SSL_has_pending)(const void *tls);
	void (*ERR_clear_error)(void);
};

/* The connection has ended or failed. Another read or write says the same. */
enum { CHANNEL_ENDED = -1 };

#pragma GCC visibility push(default)

/* The number of bytes read, which is 0 if none have arrived; or CHANNEL_ENDED. */
ssize_t boreal_channel_read(const struct channel *channel, uint8_t *into, size_t bytes);

/*
 * The number of bytes written, or CHANNEL_ENDED. After a partial write, the next one must begin
 * with the bytes that were left, because OpenSSL may have encrypted some of them already.
 */
ssize_t boreal_channel_write(const struct channel *channel, const uint8_t *data, size_t bytes);

/*
 * Whether OpenSSL holds received bytes, which poll() does not report. They may be an incomplete
 * record, so wait for the socket after a read that returned nothing.
 */
bool boreal_channel_has_pending(const struct channel *channel);

#pragma GCC visibility pop

#endif
