/* Page reads from the agent. __init__.py has the protocol. */
#pragma once
#include "common.h"

enum { MAX_FETCH_BLOCKS = 64 };

/* Also makes mysqld exit when the agent ends. */
void page_client_init(const char *socket_path);

bool fetch_blocks(uint32_t file, uint32_t space, uint32_t first, uint32_t count, uint8_t *into);

/* True once every later fetch is as of the durable LSN `position`, or a later one. */
bool advance_read_point(uint64_t position);
