#include "interrupts.h"

#include <poll.h>

#include "pg_symbols.h"

enum { POLL_INTERVAL_MS = 500 }; /* a signal may arrive just before poll() */

bool is_reading_buffer;

bool
cancel_pending(void)
{
	/* An error here would be a PANIC. That of a buffer's read is raised after its own section. */
	if (*pg.CritSectionCount > (is_reading_buffer ? pg_abi.read_critical_sections : 0))
		return false;
	if (*pg.MyBackendType == pg_abi.startup)
	{
		if (!*pg.ProcSignalBarrierPending && !*pg.CritSectionCount)
			pg.HandleStartupProcInterrupts(); /* exits on shutdown */
		return false;
	}
	return *pg.ProcDiePending || (*pg.QueryCancelPending && !*pg.QueryCancelHoldoffCount);
}

bool
process_interrupts(void)
{
	if (*pg.InterruptHoldoffCount || *pg.CritSectionCount || *pg.ProcSignalBarrierPending)
		return false; /* a read error ends the query too, with a worse message */
	pg.ProcessInterrupts();
	return true;
}

bool
postmaster_is_dead(void)
{
	struct pollfd alive = {.fd = pg.postmaster_alive_fds[0], .events = POLLIN};

	return poll(&alive, 1, 0) > 0 && (alive.revents & POLLHUP);
}

bool
wait_readable(int fd, bool cancelable)
{
	struct pollfd fds[] = {
		{.fd = fd, .events = POLLIN},
		{.fd = pg.postmaster_alive_fds[0], .events = POLLIN}, /* EOF on postmaster death */
	};

	for (;;)
	{
		const int ready = poll(fds, 2, POLL_INTERVAL_MS);

		if (ready < 0 && errno != EINTR)
			return false;
		if (ready > 0 && fds[0].revents)
			return true;
		if (ready > 0)
		{
			errno = EOWNERDEAD;
			return false;
		}
		if (cancelable && cancel_pending())
		{
			errno = ECANCELED;
			return false;
		}
	}
}
