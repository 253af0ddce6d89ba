/*
 * LD_PRELOAD library that resolves the host names of `boreal exec` (boreal/model/host_names.py).
 *
 * It asks the DNS server at 127.0.0.1, port BOREAL_DNS_PORT, and gives the C library the numeric
 * address in place of the name. Such a name never reaches the machine's resolver, also if that
 * server is gone. All other names are left alone. Like the C library, it caches nothing.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>

#define EXPORTED __attribute__((visibility("default")))
#define NEXT(function) ((__typeof__(&function)) dlsym(RTLD_NEXT, #function))
#define SUFFIX ".rds.amazonaws.com"
#define ACCOUNT_ID "boreal"

/* RFC 1035, sections 2.3.4 and 4.1. */
enum { MAX_NAME = 253, MAX_LABEL = 63, HEADER = 12, MAX_MESSAGE = 512, IPV4_BYTES = 4 };
enum { ATTEMPTS = 3, ATTEMPT_MS = 2000 };

typedef enum Outcome { FOUND, NO_SUCH_NAME, NO_ANSWER } Outcome;

static size_t
length_without_root(const char *name)
{
	const size_t length = strlen(name);

	return length > 0 && name[length - 1] == '.' ? length - 1 : length;
}

static bool
ends_with(const char *name, size_t length, const char *end)
{
	return length >= strlen(end) && strncasecmp(name + length - strlen(end), end, strlen(end)) == 0;
}

/* Whether it is NAME.boreal.REGION.rds.amazonaws.com, or has a prefix such as "cluster-". */
static bool
is_ours(const char *name)
{
	size_t length = name ? length_without_root(name) : 0;
	const char *region;

	if (!ends_with(name, length, SUFFIX) || !(region = memrchr(name, '.', length - strlen(SUFFIX))))
		return false;
	length = region - name;
	return ends_with(name, length, "." ACCOUNT_ID) || ends_with(name, length, "-" ACCOUNT_ID);
}

/* Writes a query for the A record, and returns its size; 0 if the name is not valid. */
static size_t
make_query(const char *name, unsigned char *query)
{
	static const unsigned char header[HEADER] = {[5] = 1}, root_type_class[] = {0, 0, 1, 0, 1};
	const char *end = name + length_without_root(name);
	size_t size = sizeof header;

	if (end - name > MAX_NAME)
		return 0;
	memcpy(query, header, sizeof header);
	while (name < end)
	{
		const char *dot = memchr(name, '.', end - name);
		const size_t length = (dot ? dot : end) - name;

		if (length == 0 || length > MAX_LABEL)
			return 0;
		query[size++] = length;
		memcpy(query + size, name, length);
		size += length;
		name += length + 1;
	}
	memcpy(query + size, root_type_class, sizeof root_type_class);
	return size + sizeof root_type_class;
}

/* Each query has a connected socket of its own, so any response is the one to it. */
static ssize_t
exchange(const unsigned char *query, size_t size, unsigned char *response)
{
	const char *port = getenv("BOREAL_DNS_PORT");
	const struct sockaddr_in server = {.sin_family = AF_INET,
									   .sin_port = htons(port ? atoi(port) : 0),
									   .sin_addr = {htonl(INADDR_LOOPBACK)}};
	struct pollfd own = {.fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0), .events = POLLIN};
	ssize_t received = -1;

	if (own.fd < 0)
		return -1;
	if (server.sin_port && connect(own.fd, (const struct sockaddr *) &server, sizeof server) == 0)
		for (int attempt = 0; attempt < ATTEMPTS && send(own.fd, query, size, 0) >= 0; attempt++)
		{
			int ready;

			while ((ready = poll(&own, 1, ATTEMPT_MS)) < 0 && errno == EINTR)
				;
			if (ready > 0)
			{
				received = recv(own.fd, response, MAX_MESSAGE, MSG_DONTWAIT);
				break;
			}
		}
	close(own.fd);
	return received;
}

/* The server's response ends with the A record, if there is one. */
static Outcome
resolve(const char *name, char address[INET_ADDRSTRLEN])
{
	unsigned char query[MAX_MESSAGE], response[MAX_MESSAGE];
	const size_t size = make_query(name, query);
	ssize_t received;

	if (size == 0)
		return NO_SUCH_NAME;
	if ((received = exchange(query, size, response)) < HEADER)
		return NO_ANSWER;
	if ((response[3] & 0x0f) != 0 || response[7] == 0) /* RCODE, ANCOUNT */
		return NO_SUCH_NAME;
	inet_ntop(AF_INET, response + received - IPV4_BYTES, address, INET_ADDRSTRLEN);
	return FOUND;
}

EXPORTED int
getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
			struct addrinfo **result)
{
	struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
	char address[INET_ADDRSTRLEN];
	Outcome outcome;

	if (!is_ours(name) || numeric.ai_flags & AI_NUMERICHOST)
		return NEXT(getaddrinfo)(name, service, hints, result);
	if ((outcome = resolve(name, address)) != FOUND)
		return outcome == NO_ANSWER ? EAI_AGAIN : EAI_NONAME;
	/* AI_ADDRCONFIG finds nothing where there is only loopback. */
	numeric.ai_flags = (numeric.ai_flags & ~AI_ADDRCONFIG) | AI_NUMERICHOST;
	return NEXT(getaddrinfo)(address, service, &numeric, result);
}

/* For the older interfaces: the name to pass on, or NULL after setting `error`. */
static const char *
substitute(const char *name, int family, char address[INET_ADDRSTRLEN], int *error)
{
	Outcome outcome;

	if (!is_ours(name))
		return name;
	if ((outcome = family == AF_INET ? resolve(name, address) : NO_SUCH_NAME) == FOUND)
		return address;
	*error = outcome == NO_ANSWER ? TRY_AGAIN : HOST_NOT_FOUND;
	return NULL;
}

EXPORTED struct hostent *
gethostbyname2(const char *name, int family)
{
	char address[INET_ADDRSTRLEN];

	name = substitute(name, family, address, &h_errno);
	return name ? NEXT(gethostbyname2)(name, family) : NULL;
}

EXPORTED struct hostent *
gethostbyname(const char *name)
{
	return gethostbyname2(name, AF_INET);
}

EXPORTED int
gethostbyname2_r(const char *name, int family, struct hostent *entry, char *buffer, size_t size,
				 struct hostent **result, int *error)
{
	char address[INET_ADDRSTRLEN];

	*result = NULL;
	name = substitute(name, family, address, error);
	return name ? NEXT(gethostbyname2_r)(name, family, entry, buffer, size, result, error) : 0;
}

EXPORTED int
gethostbyname_r(const char *name, struct hostent *entry, char *buffer, size_t size,
				struct hostent **result, int *error)
{
	return gethostbyname2_r(name, AF_INET, entry, buffer, size, result, error);
}
