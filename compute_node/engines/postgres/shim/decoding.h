/*
 * Logical replication sees only durable WAL.
 *
 * PostgreSQL decodes whatever it has flushed locally, but a local flush makes nothing durable. A
 * failover could discard WAL that a subscriber has applied, and the subscriber would then skip what
 * the next writer logs at the same LSN. So decoding reads no further than the durable LSN
 * (lease.h). The walsender that ships WAL to storage must not wait, because it makes the WAL
 * durable. It is the only walsender without a database. In recovery all WAL is durable.
 *
 * Conversely, a subscription reports its flush position, and the publisher then discards that WAL.
 * Its commits are asynchronous (CREATE SUBSCRIPTION, synchronous_commit), so its messages wait
 * until everything flushed before them is durable.
 *
 * A bulk load writes WAL faster than storage takes it, and pg_wal must keep the difference. So a
 * transaction that is too far ahead of the durable LSN waits before it writes a page. It could not
 * wait where it writes the WAL: there it holds the lock that a flush, and so shipping, needs.
 */
#pragma once
#include "common.h"

/* If `path` is a WAL segment to decode, has the agent restore it. Else false with ENOENT. */
bool restore_wal_segment(const char *path, int flags);
void decoding_on_open(int fd, const char *path, int flags);

/* Both return false with errno if the process is to end instead. */
bool wait_before_wal_read(int fd, off_t offset, size_t length);
bool wait_before_subscriber_send(void);

/* Returns early if the query or the process is to end. */
void wait_before_page_write(void);
