/*
 * A CPU limit for all of PostgreSQL's processes together. Unlike a cgroup it needs no privileges.
 *
 * A timer interrupts each process after every 10 ms of CPU time. The process charges that time to a
 * shared clock, which runs ahead of real time while usage exceeds the limit (the generic cell rate
 * algorithm). User sessions sleep until real time catches up. Other processes are charged but never
 * sleep, because commits, replay and failover depend on them.
 */
#pragma once
#include "common.h"

/* Applies to processes forked from now on, if the agent has set a budget. */
void throttle_init(void);
