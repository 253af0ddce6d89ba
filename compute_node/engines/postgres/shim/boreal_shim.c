/*
 * The page shim: LD_PRELOADed into stock PostgreSQL, it makes relation files a cache of the
 * volume, accepts connections from the endpoints, and enforces the writer's lease.
 *
 * A module calls only modules below it in this list (tests/unit/compute_node/test_shim_layers.py):
 *
 *	boreal_shim				initialization
 *	file_hooks				libc interposers: open, pread, pwrite, unlink, ...
 *	socket_hooks			libc interposers: accept, recv, send
 *	slots					_PG_init: replication slot operations that SQL lacks
 *	relation_file			sparse relation files: fills holes, reports truncations
 *	page_miss				where a missing page is looked for; sequential read-ahead
 *	prefetch_hints			hinted pages, fetched in batches
 *	shared_prefetch_cache	catalog pages that the agent prefetched for all processes
 *	direct_read				page reads that bypass the agent
 *	direct_connection		the connection to a storage node that they use
 *	decoding				logical replication sees only durable WAL
 *	wal_copy				a new timeline's first WAL segment stays sparse
 *	agent_client			requests to the agent
 *	tls						TLS for clients
 *	handover				client connections passed by an endpoint
 *	lease					the writer's lease
 *	throttle				the CPU limit and the share of a busy machine
 *	cache_reuse				write accounting, so that the files can be reused after a restart
 *	invalidation			what makes prefetched pages stale
 *	last_written			the LSNs of skipped WAL records, shared with the extension
 *	interrupts				cancellation of waits
 *	openssl					libssl, loaded at run time
 *	pg_symbols				PostgreSQL's own symbols
 *	pg_abi					constants that differ between major versions
 *	common					types, clocks, shared files
 *
 * PostgreSQL is single-threaded, and its signal handlers make no interposed call but write.
 */
#include "common.h"

#include <signal.h>
#include <sys/prctl.h>

#include "cache_reuse.h"
#include "direct_read.h"
#include "handover.h"
#include "invalidation.h"
#include "lease.h"
#include "pg_symbols.h"
#include "relation_file.h"
#include "throttle.h"
#include "tls.h"

/* The kernel stops the postmaster when its agent dies: nothing else could tell it in time. */
static void
die_with_agent(const char *agent_pid)
{
	prctl(PR_SET_PDEATHSIG, SIGQUIT);
	if (getppid() != (pid_t) atol(agent_pid))
		die("the agent that started this PostgreSQL is gone");
}

/*
 * Reads the environment before main(), which overwrites it with the process title. Backends are
 * forked, not executed, so of PostgreSQL's processes only the postmaster runs this.
 */
__attribute__((constructor)) static void
shim_init(void)
{
	const char *socket_path = getenv("BOREAL_PAGE_SOCKET"), *parent = getenv("BOREAL_PARENT_PID");

	if (!pg_symbols_init())
		return; /* a program started by PostgreSQL: a shell, cp, ... */
	if (socket_path && *socket_path)
	{
		if (strlen(socket_path) >= sizeof page_socket.sun_path)
			die("BOREAL_PAGE_SOCKET is too long for a Unix socket");
		strcpy(page_socket.sun_path, socket_path);
		invalidation_init();
		cache_reuse_init();
		throttle_init();
		lease_init();
		direct_read_init();
		relation_file_init();
		if (parent)
			die_with_agent(parent);
	}
	tls_init();
	if (handover_init() && shim_enabled() && !has_lease())
		die("BOREAL_HANDOVER is set, but the lease file is missing");
}
