#define _GNU_SOURCE
#include "agent.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

static int
connect_to_agent(const char *path, int timeout_s)
{
	const struct timeval timeout = {.tv_sec = timeout_s};
	struct sockaddr_un agent = {.sun_family = AF_UNIX};
	int fd;

	if (!path || strlen(path) >= sizeof agent.sun_path)
		return -1;
	strcpy(agent.sun_path, path);
	fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (fd < 0)
		return -1;
	if (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) == 0 &&
		setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) == 0 &&
		connect(fd, (struct sockaddr *) &agent, sizeof agent) == 0)
		return fd;
	close(fd);
	return -1;
}

static bool
send_all(int agent, Text text)
{
	for (size_t done = 0; done < text.length;)
	{
		const ssize_t sent = send(agent, text.start + done, text.length - done, MSG_NOSIGNAL);

		if (sent < 0 && errno != EINTR)
			return false;
		done += sent > 0 ? (size_t) sent : 0;
	}
	return true;
}

bool
ask_agent(const char *path, int timeout_s, Text head, Text body, char refusal[ANSWER_BYTES])
{
	const int agent = connect_to_agent(path, timeout_s);
	size_t length = 0;
	ssize_t got = -1;

	if (agent >= 0 && send_all(agent, head) && send_all(agent, body))
		do
		{
			got = read(agent, refusal + length, ANSWER_BYTES - 1 - length);
			length += got > 0 ? (size_t) got : 0;
		} while (got > 0 || (got < 0 && errno == EINTR));
	if (agent >= 0)
		close(agent);
	refusal[length] = '\0';
	if (got != 0 || length == 0)
		strcpy(refusal, "Boreal's agent does not answer");
	return strcmp(refusal, "yes") == 0;
}
