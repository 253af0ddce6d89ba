/*
 * Cancellation of waits.
 *
 * A wait for the agent has no timeout. The agent responds once storage has delivered the page or
 * has given up. If it is late, the machine is overloaded, and an error would only fail a query, or,
 * in the startup process, the whole instance. So a process waits until
 *
 *  - the agent or the postmaster is gone, or
 *  - PostgreSQL wants to end the query or the session: a cancel request, one of its timeouts,
 *    pg_terminate_backend(), a shutdown.
 *
 * PostgreSQL does not interrupt a read, and ProcessInterrupts may close the very file that is being
 * read (PROCSIGNAL_BARRIER_SMGRRELEASE). It is called only if no barrier is pending.
 */
#pragma once
#include "common.h"

/* Set while a page is fetched into a shared buffer. */
extern bool is_reading_buffer;

/* Whether PostgreSQL wants to end the query or the session. */
bool cancel_pending(void);

/* Lets it do so. Returns only if that is impossible here (false) or the query goes on (true). */
bool process_interrupts(void);

/* Exact, unlike getppid(): a dying process closes its files before its children are reparented. */
bool postmaster_is_dead(void);

/* False with errno on failure; with ECANCELED if the wait is `cancelable` and was canceled. */
bool wait_readable(int fd, bool cancelable);
