/*
 * A CPU limit for all of PostgreSQL's processes together. Unlike a cgroup it needs no privileges.
 *
 * A timer interrupts each process after every 10 ms of CPU time. The process charges that time to a
 * shared clock, which runs ahead of real time while usage exceeds the limit (the generic cell rate
 * algorithm). User sessions sleep until real time catches up. Other processes are charged but never
 * sleep, because commits, replay and failover depend on them. The time slept is counted, because
 * CPU use alone never shows a demand above the limit.
 *
 * A session does not sleep while it holds an LWLock. It may hold a heavyweight lock, a pin or,
 * rarely, a spinlock, as a process may that the kernel preempts. Others then wait for that one
 * sleep, which ends after at most 5 s, at a new limit, or when a recovery conflict cancels the
 * query. PostgreSQL takes a spinlock for stuck only after about two minutes.
 */
#pragma once
#include "common.h"

/* Applies to processes forked from now on, if the agent has set a budget. */
void throttle_init(void);
