#include "agent_client.h"

#include "interrupts.h"
#include "invalidation.h"
#include "pg_symbols.h"

enum {
	PROTOCOL_MAGIC = 0x32534742 /* "BGS2" */
};
enum outcome { FAILED = 0, PAGES = 1, DONE = 2 };

struct request
{
	uint32_t magic;
	uint8_t operation, fork, flags, count;
	uint32_t tablespace, database, relation, block;
	uint64_t invalidations, lsn;
};

struct response
{
	uint32_t magic;
	uint16_t outcome, count;
	uint64_t present, lsn;
};

static int agent = -1;
static pid_t agent_owner; /* a forked child must not share its parent's connection */

static void
disconnect(void)
{
	if (agent >= 0)
		NEXT(close)(agent);
	agent = -1;
}

/* Whether to retry a failed send() or connect(): the agent is only slow. */
static bool
should_retry(bool cancelable)
{
	if (errno != EINTR && errno != EAGAIN)
		return false;
	if (!cancelable || !cancel_pending())
		return true;
	errno = ECANCELED;
	return false;
}

static bool
ensure_connected(bool cancelable)
{
	const struct timeval retry_interval = {.tv_usec = 500 * 1000};

	if (agent >= 0 && agent_owner == getpid())
		return true;
	disconnect();
	agent = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (agent < 0)
		return false;
	agent_owner = getpid();
	/* Also bounds connect(), which blocks while the agent's backlog is full. */
	setsockopt(agent, SOL_SOCKET, SO_SNDTIMEO, &retry_interval, sizeof retry_interval);
	while (connect(agent, (struct sockaddr *) &page_socket, sizeof page_socket) < 0)
		if (!should_retry(cancelable))
			return false;
	return true;
}

/* A request fits into any socket buffer, but unread hints may have filled it. */
static bool
send_request(const struct request *request, bool cancelable)
{
	ssize_t sent;

	while ((sent = NEXT(send)(agent, request, sizeof *request, MSG_NOSIGNAL)) < 0)
		if (!should_retry(cancelable))
			return false;
	return sent == sizeof *request;
}

static bool
receive(void *buffer, size_t length, bool cancelable)
{
	for (size_t have = 0; have < length;)
	{
		ssize_t got = NEXT(recv)(agent, (char *) buffer + have, length - have, MSG_DONTWAIT);

		if (got > 0)
			have += (size_t) got;
		else if (got == 0)
		{
			errno = ECONNRESET;
			return false;
		}
		else if (errno == EAGAIN)
		{
			if (!wait_readable(agent, cancelable))
				return false;
		}
		else if (errno != EINTR)
			return false;
	}
	return true;
}

/* Surplus bytes would be taken for the next response. */
static bool
is_drained(void)
{
	char more;

	if (NEXT(recv)(agent, &more, 1, MSG_DONTWAIT | MSG_PEEK) < 0 && errno == EAGAIN)
		return true;
	errno = EPROTO;
	return false;
}

static bool
exchange(const struct request *request, struct response *response, char *pages, bool cancelable)
{
	if (!send_request(request, cancelable) || !receive(response, sizeof *response, cancelable))
		return false;
	errno = EPROTO;
	if (response->magic != PROTOCOL_MAGIC)
		return false;
	if (response->outcome != PAGES)
		return is_drained();
	if (response->count == 0 || response->count > request->count ||
		(response->count < 64 && response->present >> response->count != 0))
		return false;
	return receive(pages, (size_t) __builtin_popcountll(response->present) * BLCKSZ, cancelable) &&
		   is_drained();
}

static bool
build_request(struct request *request, enum operation operation, const struct page_tag *tag,
			  uint32_t count, uint8_t flags)
{
	struct read_snapshot snapshot;

	if (!take_read_snapshot(&snapshot))
		return false;
	*request = (struct request){
		.magic = PROTOCOL_MAGIC,
		.operation = (uint8_t) operation,
		.fork = (uint8_t) tag->fork,
		.flags = flags | (snapshot.in_recovery ? IN_RECOVERY : 0) |
				 (*pg.MyBackendType == pg_abi.startup ? STARTUP_PROCESS : 0),
		.count = (uint8_t) count,
		.tablespace = tag->tablespace,
		.database = tag->database,
		.relation = tag->relation,
		.block = tag->block,
		.invalidations = snapshot.invalidations,
		.lsn = snapshot.lsn,
	};
	return true;
}

/* Retries once on a new connection, because the agent may have restarted. Always sets errno. */
static struct response
call(enum operation operation, const struct page_tag *tag, uint32_t count, uint8_t flags,
	 uint64_t least_lsn, char *pages)
{
	const bool cancelable = operation != TRUNCATE;
	struct response response = {.outcome = FAILED};
	struct request request;

	errno = EIO;
	if (!build_request(&request, operation, tag, count, flags))
		return response;
	if (request.lsn < least_lsn)
		request.lsn = least_lsn;
	for (int attempt = 0; attempt < 2; attempt++)
	{
		int error;

		if (ensure_connected(cancelable) && exchange(&request, &response, pages, cancelable))
			break; /* if it is FAILED, the agent has logged why */
		error = errno;
		disconnect();
		response.outcome = FAILED;
		errno = error;
		if (error == ECANCELED)
			return response;
		dprintf(STDERR_FILENO, "boreal shim: no response from %s for %u/%u/%u block %u: %s\n",
				page_socket.sun_path, tag->tablespace, tag->database, tag->relation, tag->block,
				strerror(error));
	}
	errno = EIO;
	return response;
}

struct page_run
agent_get_pages(const struct page_tag *first, uint32_t count, uint8_t flags, uint64_t least_lsn,
				char *pages)
{
	const struct response got = call(GET_PAGES, first, count, flags, least_lsn, pages);

	return (struct page_run){got.outcome == PAGES ? got.count : 0, got.present, got.lsn};
}

bool
agent_call(enum operation operation, const struct page_tag *tag)
{
	return call(operation, tag, 0, 0, 0, NULL).outcome == DONE;
}

void
agent_prefetch(const struct page_tag *tag)
{
	struct request request;
	ssize_t sent;

	if (!build_request(&request, PREFETCH, tag, 1, 0) || !ensure_connected(true))
		return;
	sent = NEXT(send)(agent, &request, sizeof request, MSG_NOSIGNAL | MSG_DONTWAIT);
	if (sent != sizeof request && !(sent < 0 && errno == EAGAIN))
		disconnect(); /* nothing may follow a partial request */
}

int
agent_connect_direct(bool other_node, char *ticket, bool *has_ticket)
{
	const struct request request = {
		.magic = PROTOCOL_MAGIC, .operation = CONNECT_DIRECT, .count = other_node};
	_Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int))];
	struct response response = {0};
	struct iovec into[] = {{&response, sizeof response}, {ticket, TICKET_BYTES}};
	struct msghdr message = {
		.msg_iov = into, .msg_iovlen = 2, .msg_control = control, .msg_controllen = sizeof control};
	const struct cmsghdr *header;
	ssize_t got = -1;
	int fd = -1;

	if (ensure_connected(true) && send_request(&request, true) && wait_readable(agent, true))
		got = recvmsg(agent, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
	if (got != (ssize_t) sizeof response + response.count)
		disconnect();
	else if ((header = CMSG_FIRSTHDR(&message)) && header->cmsg_len == CMSG_LEN(sizeof fd))
		memcpy(&fd, CMSG_DATA(header), sizeof fd);
	*has_ticket = response.count != 0;
	return fd;
}
