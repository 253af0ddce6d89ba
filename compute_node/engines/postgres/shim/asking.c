/* The shim's end of what is said with the agent (compute_node/engines/postgres/shim/protocol.py). */
#define _GNU_SOURCE
#include <errno.h>
#include <sys/socket.h>

#include "asking.h"

struct sockaddr_un agent_address = {.sun_family = AF_UNIX};
struct losses *losses;
bool takes_turns;

static int agent = -1;
static pid_t agent_owner;		/* the process that made the connection; a fork must not share it */

/* PostgreSQL's own (access/xlog.h, access/xlogrecovery.h, storage/pg_shmem.h). */
static bool (*recovery_in_progress)(void);
static uint64_t (*replay_lsn)(uint32_t *timeline);
static uint64_t (*replaying_lsn)(uint32_t *timeline);	/* with the record under way */
static uint64_t (*insert_lsn)(void);
static void *const *shared_memory;

/* False if this program is not PostgreSQL. */
bool
start_asking(const char *path)
{
	shared_memory = dlsym(RTLD_DEFAULT, "UsedShmemSegAddr");
	recovery_in_progress = (bool (*)(void)) dlsym(RTLD_DEFAULT, "RecoveryInProgress");
	replay_lsn = (uint64_t (*)(uint32_t *)) dlsym(RTLD_DEFAULT, "GetXLogReplayRecPtr");
	replaying_lsn = (uint64_t (*)(uint32_t *)) dlsym(RTLD_DEFAULT, "GetCurrentReplayRecPtr");
	insert_lsn = (uint64_t (*)(void)) dlsym(RTLD_DEFAULT, "GetXLogInsertRecPtr");
	if (!shared_memory && !recovery_in_progress && !replay_lsn && !insert_lsn)
		return false;
	if (!shared_memory || !recovery_in_progress || !replay_lsn || !replaying_lsn || !insert_lsn
		|| !find_interrupts())
		die("this PostgreSQL lacks a symbol the shim needs; it is made for version 16");
	if (strlen(path) >= sizeof agent_address.sun_path)
		die("BOREAL_PAGE_SOCKET is too long for a unix socket");
	strcpy(agent_address.sun_path, path);
	losses = map_beside(path, "losses", sizeof *losses);
	return true;
}

bool
is_standby(void)
{
	return *shared_memory && recovery_in_progress();
}

/* A relation file is about to be changed, by whatever is in the log by now. */
void
note_change(void)
{
	if (*shared_memory)
		files_reach(recovery_in_progress() ? replaying_lsn(NULL) : insert_lsn());
}

static void
disconnect(void)
{
	if (agent >= 0)
		NEXT(close)(agent);
	agent = -1;
}

/* Whether a send or connect that did not come about is to be tried again: the agent is only late. */
static bool
is_late(bool may_end)
{
	if (errno != EINTR && errno != EAGAIN)
		return false;
	if (!may_end || !is_unwanted())
		return true;
	errno = ECANCELED;
	return false;
}

/* `may_end` as in wait_for_agent(). */
static bool
connected(bool may_end)
{
	const struct timeval look_every = {.tv_usec = 500 * 1000};

	if (agent >= 0 && agent_owner == getpid())
		return true;
	disconnect();
	agent = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (agent < 0)
		return false;
	agent_owner = getpid();
	/* connect() waits while the agent's backlog is full, for as long as a send may. */
	setsockopt(agent, SOL_SOCKET, SO_SNDTIMEO, &look_every, sizeof look_every);
	while (connect(agent, (struct sockaddr *) &agent_address, sizeof agent_address) < 0)
		if (!is_late(may_end))
			return false;
	return true;
}

/* A request fits into any socket buffer; hints that the agent has not read yet may fill it. */
static bool
send_request(const struct request *request, bool may_end)
{
	ssize_t sent;

	while ((sent = NEXT(send)(agent, request, sizeof *request, MSG_NOSIGNAL)) < 0)
		if (!is_late(may_end))
			return false;
	return sent == sizeof *request;
}

static bool
receive(void *buffer, size_t length, bool may_end)
{
	for (size_t have = 0; have < length;) {
		ssize_t got = recv(agent, (char *) buffer + have, length - have, MSG_DONTWAIT);

		if (got > 0)
			have += (size_t) got;
		else if (got == 0) {
			errno = ECONNRESET;
			return false;
		} else if (errno == EAGAIN) {
			if (!wait_for_agent(agent, may_end))
				return false;
		} else if (errno != EINTR)
			return false;
	}
	return true;
}

/* Whether nothing but the answer came: what is left over would pass for the next one. */
static bool
all_received(void)
{
	char more;

	if (recv(agent, &more, 1, MSG_DONTWAIT | MSG_PEEK) < 0 && errno == EAGAIN)
		return true;
	errno = EPROTO;
	return false;
}

/* `pages` has room for as many pages as were asked for. */
static bool
exchange(const struct request *request, struct answer *answer, char *pages, bool may_end)
{
	if (!send_request(request, may_end) || !receive(answer, sizeof *answer, may_end))
		return false;
	errno = EPROTO;
	if (answer->magic != PROTOCOL_MAGIC)
		return false;
	if (answer->outcome == PAGES
		&& (answer->count == 0 || answer->count > request->count
			|| (answer->count < 64 && answer->present >> answer->count != 0)))
		return false;
	return (answer->outcome != PAGES
			|| receive(pages, (size_t) __builtin_popcountll(answer->present) * BLOCK_BYTES,
					   may_end))
		&& all_received();
}

uint64_t
evictions(void)
{
	return __atomic_load_n(&losses->evictions, __ATOMIC_SEQ_CST);
}

/* Both only grow, so their sum tells whether either did. */
uint64_t
count_losses(void)
{
	return losses ? evictions() + __atomic_load_n(&losses->cuts, __ATOMIC_SEQ_CST) : 0;
}

/* A request about `count` blocks of the fork; false if we cannot tell where PostgreSQL stands. */
bool
prepare(struct request *request, const struct relation_file *file, enum operation operation,
		uint64_t block, uint32_t count)
{
	if (!*shared_memory)
		return false;
	*request = (struct request) {
		.magic = PROTOCOL_MAGIC,
		.operation = (uint8_t) operation,
		.fork = file->fork,
		.state = (recovery_in_progress() ? IN_RECOVERY : 0) | (replays_log() ? REPLAYS : 0)
			| (operation == GET_PAGES && takes_turns ? TAKES_TURNS : 0),
		.count = (uint8_t) count,
		.tablespace = file->tablespace,
		.database = file->database,
		.relation = file->relation,
		.block = (uint32_t) block,
	};
	request->losses = count_losses();
	request->lsn = request->state & IN_RECOVERY ? replay_lsn(NULL) : insert_lsn();
	return true;
}

/*
 * Ask about blocks of this fork. Asks again on a fresh connection once, for the agent may have been
 * restarted. An answer that is no answer is FAILED, with errno: ECANCELED if PostgreSQL wants to end
 * the query that waits for pages. A cut is no query's, and needs nothing but the agent.
 */
struct answer
ask(const struct relation_file *file, enum operation operation, uint64_t block, uint32_t count,
	char *pages)
{
	const bool may_end = operation != CUT;
	struct answer answer = {.outcome = FAILED};
	struct request request;

	errno = EIO;
	if (!prepare(&request, file, operation, block, count))
		return answer;
	for (int attempt = 0; attempt < 2; attempt++) {
		int error;

		if (connected(may_end) && exchange(&request, &answer, pages, may_end)) {
			errno = EIO;		/* why, the agent's log says */
			return answer;
		}
		error = errno;
		disconnect();
		answer.outcome = FAILED;
		errno = error;
		if (error == ECANCELED)
			return answer;
		dprintf(STDERR_FILENO, "boreal shim: no answer from %s about %u/%u/%u block %u: %s\n",
				agent_address.sun_path, request.tablespace, request.database,
				request.relation, request.block, strerror(error));
	}
	errno = EIO;
	return answer;
}

/* Tell the agent that a block will be missed soon. Waits for no answer; a hint may be lost. */
void
hint(const struct relation_file *file, uint64_t block)
{
	struct request request;
	ssize_t sent;

	if (!prepare(&request, file, PREFETCH, block, 1) || !connected(true))
		return;
	sent = NEXT(send)(agent, &request, sizeof request, MSG_NOSIGNAL | MSG_DONTWAIT);
	if (sent != sizeof request && !(sent < 0 && errno == EAGAIN))
		disconnect();			/* half a request must not be followed by another */
}

/* A direct line, and its ticket if it is a far one; -1 if the agent has none. */
int
ask_for_line(bool elsewhere, char *ticket, bool *is_far)
{
	const struct request request = {
		.magic = PROTOCOL_MAGIC, .operation = LINE_WANTED, .count = elsewhere};
	_Alignas(struct cmsghdr) char room[CMSG_SPACE(sizeof(int))];
	struct answer answer = {0};
	struct iovec into[] = {{&answer, sizeof answer}, {ticket, TICKET_BYTES}};
	struct msghdr message = {
		.msg_iov = into, .msg_iovlen = 2, .msg_control = room, .msg_controllen = sizeof room};
	const struct cmsghdr *sent;
	ssize_t got = -1;
	int line = -1;

	if (connected(true) && send_request(&request, true) && wait_for_agent(agent, true))
		got = recvmsg(agent, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
	if (got != (ssize_t) sizeof answer + answer.count)
		disconnect();
	else if ((sent = CMSG_FIRSTHDR(&message)) && sent->cmsg_len == CMSG_LEN(sizeof line))
		memcpy(&line, CMSG_DATA(sent), sizeof line);
	*is_far = answer.count != 0;
	return line;
}
