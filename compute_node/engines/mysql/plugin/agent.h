/* A question to the agent on one of its Unix sockets, with a connection of its own. */
#ifndef BOREAL_MYSQL_AGENT_H
#define BOREAL_MYSQL_AGENT_H

#include "server.h"

enum { ANSWER_BYTES = 512 };

/*
 * Sends `head` and `body`, and reads the answer up to EOF. True if that is "yes"; otherwise
 * `refusal` says why not.
 */
bool ask_agent(const char *path, int timeout_s, Text head, Text body, char refusal[ANSWER_BYTES]);

#endif
