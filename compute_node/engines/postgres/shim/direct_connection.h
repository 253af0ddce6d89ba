/*
 * This process's direct connection to a storage node: a Unix socket, or TCP with TLS
 * (boreal/rpc/direct.py). It is never inherited, because the postmaster reads no pages.
 *
 * Any failure closes the connection, so a late response is never taken for another request's.
 */
#pragma once
#include "common.h"

void direct_connection_init(void);
bool direct_is_connected(void);
bool direct_is_tcp(void);
bool direct_connect(int64_t timeout_ms);
bool direct_send(const void *message, size_t length);

/* Receives the response to the last message; false if it has no pages. */
bool direct_receive(char *pages, size_t length, int64_t timeout_ms);
