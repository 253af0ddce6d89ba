/*
 * The volume's WAL (items.h): framed here, and sent to the agent, which answers with the VDL.
 *
 * Every change is logged under one lock, before the call that makes it returns. So every prefix of
 * the WAL is a state that a crash could have left. On a reader these functions do nothing.
 */
#pragma once
#include "common.h"

/* Storage parses a whole record for each page that it touches, so a record has one content. */
enum wal_content { WAL_METADATA, WAL_REDO, WAL_PAGE, WAL_BYTES };

/* For the same reason, records of redo are short. Only a single mini-transaction exceeds this. */
enum { RECORD_TARGET_BYTES = 8192, REDO_RECORD_BYTES = 1024 };

void wal_init(const char *socket_path, uint64_t end, uint64_t last_record, uint64_t system_id);
bool wal_attached(void);

/* The items between these are in one record. No other lock may be taken meanwhile. */
void wal_begin(enum wal_content content);
void wal_item(enum item_kind kind, const void *head, size_t head_length, const void *rest,
			  size_t rest_length);
void wal_end(void);

/* Logs one item. */
void wal_log(enum wal_content content, enum item_kind kind, const void *head, size_t head_length,
			 const void *rest, size_t rest_length);

/* Logs a commit record with the current time. */
void wal_log_time(void);

/* The LSN that the VDL must reach for all that is logged so far to be durable. */
uint64_t wal_position(void);

/* Sends all that is logged so far, and returns its `wal_position`. */
uint64_t wal_send(void);

bool wal_is_durable(uint64_t position);

/* Returns once the VDL has reached `position`. If it never will, mysqld exits. */
void wal_wait_durable(uint64_t position);

/* Makes the WAL up to `position` durable before this thread next writes to a socket. */
void wal_sync_before_reply(uint64_t position);

/* Call it before a write to `fd`. A socket also waits for the WAL up to `position`. */
void wal_wait_before_reply(int fd, uint64_t position);
