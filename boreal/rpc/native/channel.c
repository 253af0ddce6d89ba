#include "channel.h"

#include <errno.h>
#include <limits.h>
#include <sys/socket.h>

enum { SSL_ERROR_WANT_READ = 2, SSL_ERROR_WANT_WRITE = 3 }; /* ssl.h */

static ssize_t
socket_result(ssize_t result)
{
	if (result > 0)
		return result;
	return result < 0 && (errno == EAGAIN || errno == EINTR) ? 0 : CHANNEL_ENDED;
}

/* The result of a call that has transferred `done` bytes, and whose last step returned `result`. */
static ssize_t
tls_result(const struct channel *channel, size_t done, int result)
{
	int error;

	if (done)
	{
		channel->ERR_clear_error(); /* the next call fails again; others share the error queue */
		return (ssize_t) done;
	}
	error = channel->SSL_get_error(channel->tls, result);
	return error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE ? 0 : CHANNEL_ENDED;
}

static int
as_int(size_t bytes)
{
	return bytes < INT_MAX ? (int) bytes : INT_MAX;
}

ssize_t
boreal_channel_read(const struct channel *channel, uint8_t *into, size_t bytes)
{
	size_t done = 0;
	int result;

	if (!channel->tls)
		return socket_result(recv((int) channel->socket, into, bytes, MSG_DONTWAIT));
	channel->ERR_clear_error();
	while ((result = channel->SSL_read(channel->tls, into + done, as_int(bytes - done))) > 0)
		if ((done += (size_t) result) == bytes || !boreal_channel_has_pending(channel))
			break;
	return tls_result(channel, done, result);
}

ssize_t
boreal_channel_write(const struct channel *channel, const uint8_t *data, size_t bytes)
{
	size_t done = 0;
	int result;

	if (!channel->tls)
		return socket_result(send((int) channel->socket, data, bytes, MSG_DONTWAIT | MSG_NOSIGNAL));
	channel->ERR_clear_error();
	while ((result = channel->SSL_write(channel->tls, data + done, as_int(bytes - done))) > 0)
		if ((done += (size_t) result) == bytes)
			break;
	return tls_result(channel, done, result);
}

bool
boreal_channel_has_pending(const struct channel *channel)
{
	return channel->tls && channel->SSL_has_pending(channel->tls);
}
