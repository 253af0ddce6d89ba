#include "page_client.h"

#include <poll.h>

enum { MAX_IDLE_CONNECTIONS = 16 };

static const char *page_socket;
static int lifeline; /* a connection that is never used, and closes with the agent */

static pthread_mutex_t pool_lock = PTHREAD_MUTEX_INITIALIZER;
static int idle[MAX_IDLE_CONNECTIONS], idle_count;

static void *
watch_agent(void *unused)
{
	struct pollfd closed = {.fd = lifeline, .events = POLLRDHUP};

	while (NEXT(poll)(&closed, 1, -1) <= 0)
		continue;
	die("the agent closed the page socket");
	return unused;
}

void
page_client_init(const char *socket_path)
{
	page_socket = socket_path;
	if ((lifeline = connect_to(page_socket)) < 0)
		die("cannot connect to the agent at %s: %m", page_socket);
	start_thread(watch_agent, "boreal_agent");
}

static int
take_connection(void)
{
	int connection;

	pthread_mutex_lock(&pool_lock);
	connection = idle_count > 0 ? idle[--idle_count] : -1;
	pthread_mutex_unlock(&pool_lock);
	return connection >= 0 ? connection : connect_to(page_socket);
}

static void
return_connection(int connection, bool reusable)
{
	pthread_mutex_lock(&pool_lock);
	reusable = reusable && idle_count < MAX_IDLE_CONNECTIONS;
	if (reusable)
		idle[idle_count++] = connection;
	pthread_mutex_unlock(&pool_lock);
	if (!reusable && connection >= 0)
		NEXT(close)(connection);
}

static bool
call_agent(uint32_t file, uint32_t space, uint32_t first, uint32_t count, uint8_t *into)
{
	const uint32_t request[] = {file, space, first, count};
	const int connection = take_connection();
	uint32_t status;
	const bool answered = connection >= 0 && send_all(connection, request, sizeof request) &&
						  receive_all(connection, &status, sizeof status) && status == 0 &&
						  receive_all(connection, into, (size_t) count * BLOCK_BYTES);

	return_connection(connection, answered);
	return answered;
}

bool
advance_read_point(uint64_t position)
{
	return call_agent(position >> 32, (uint32_t) position, 0, 0, NULL);
}

bool
fetch_blocks(uint32_t file, uint32_t space, uint32_t first, uint32_t count, uint8_t *into)
{
	const int64_t began_ns = clock_ns(CLOCK_MONOTONIC);
	const bool fetched = call_agent(file, space, first, count, into);

	COUNT(page_misses, 1);
	COUNT(fetch_ns, clock_ns(CLOCK_MONOTONIC) - began_ns);
	if (fetched)
		COUNT(pages_fetched, count);
	else
		COUNT(fetch_failures, 1);
	return fetched;
}
