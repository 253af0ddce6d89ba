/*
 * Client connections passed by an endpoint (control_plane/endpoints).
 *
 * The endpoint accepts a client, connects to a Unix socket on which this PostgreSQL listens (the
 * "carrier" connection), sends one byte with the client's descriptor (SCM_RIGHTS), and waits for
 * one byte. PostgreSQL's accept() then returns the client's own connection.
 *
 *  - Our reply transfers ownership. Until then the endpoint may withdraw the connection by shutting
 *    the carrier down: the reply then fails, and we close the descriptor. The kernel lets exactly
 * one of the two happen, so a client is never served twice.
 *  - The carrier stays open in the client's backend, and only there. Its EOF tells the endpoint
 * that the session has ended. Until then the endpoint keeps a copy of the descriptor, so that it
 * can end the sessions of a writer that was deposed while frozen.
 *  - After a failed handover accept() returns a closed connection. On an error PostgreSQL would
 *    sleep for 0.1 s and accept no client meanwhile (StreamConnection, pqcomm.c).
 *  - The postmaster waits no longer than that for the message, which is sent right after connect().
 */
#pragma once
#include "common.h"

/* False if no handover socket is configured. */
bool handover_init(void);
bool is_handover_socket(int listener);

/* Returns what accept() is to return. `*peer_length` is 0 if the handover failed. */
int receive_handover(int carrier, struct sockaddr_storage *peer, socklen_t *peer_length);

/* The postmaster closes a client's connection after fork(). This closes the carrier with it. */
void handover_on_close(int fd);
