/*
 * The writer's lease. A client's message is held back after it is received: while the lease has
 * expired, and while the writer drains, unless the session is in a transaction. A binlog stream
 * receives nothing once it runs, so it goes on.
 */
#pragma once
#include "common.h"

void lease_init(const char *page_socket);

/* Passes on the result of a read from `fd` when it may be served; -1 if the session has ended. */
ssize_t hold_for_lease(int fd, ssize_t received);

/* Returns once rds.global_db_rpo lets the server commit (shipping/commit_gate.py). */
void hold_for_rpo(void);

/* How long after a group of commits the next may be sent; 0: only once that one is durable. */
int64_t group_interval_us(void);
