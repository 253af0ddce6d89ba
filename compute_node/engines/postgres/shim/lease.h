/*
 * The writer's lease, which the agent publishes in a shared file (compute_node/lease.py).
 *
 * A client's message is delayed while the lease is expired, or if it would start a transaction on a
 * writer that is stepping down. The lease is checked after the message was received, so a message
 * that arrived after expiry is never served under it, however long the process was frozen. Only TCP
 * connections are delayed, so the agent's sessions always get through.
 */
#pragma once
#include "common.h"

void lease_init(void);
bool has_lease(void);

/* The end of the volume's durable WAL, as published by a writer's agent. */
uint64_t durable_lsn(void);

/* Waits until a message from `fd` may be served; false if the session is to end first. */
bool wait_for_lease(int fd);
