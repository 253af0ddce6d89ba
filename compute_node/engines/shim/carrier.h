/*
 * The receiving side of a handover: a client connection passed by an endpoint
 * (control_plane/endpoints). The shims of all engines compile this.
 *
 * The endpoint accepts a client, connects to a Unix socket of the database server (the "carrier"
 * connection), sends one byte with the client's descriptor (SCM_RIGHTS), and waits for one byte.
 *
 *  - Our reply transfers ownership. Until then the endpoint may withdraw the connection by shutting
 *    the carrier down: the reply then fails, and we close the descriptor. The kernel lets exactly
 *    one of the two happen, so a client is never served twice.
 *  - The carrier stays open for as long as the session lasts. Until its EOF the endpoint keeps a
 *    copy of the descriptor, so that it can end the sessions of a writer that was deposed while
 *    frozen.
 *  - Any further bytes before that EOF are a cancel request, for the other instances.
 *  - We wait 0.1 s at most for the message, which is sent right after connect().
 */
#pragma once

#include <sys/socket.h>

/* The client's TCP connection and its address; or -1, and then the carrier is closed. */
int take_client(int carrier, struct sockaddr_storage *peer, socklen_t *peer_length);
