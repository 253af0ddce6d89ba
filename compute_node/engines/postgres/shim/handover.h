/*
 * Client connections passed by an endpoint. carrier.h has the protocol.
 *
 * PostgreSQL itself listens for carriers, and its accept() returns the client's own connection.
 *
 *  - The carrier stays open in the client's backend, and only there.
 *  - After a failed handover accept() returns a closed connection. On an error PostgreSQL would
 *    sleep for 0.1 s and accept no client meanwhile (StreamConnection, pqcomm.c).
 */
#pragma once
#include "common.h"

/* False if no handover socket is configured. */
bool handover_init(void);
bool is_handover_socket(int listener);

/* Returns what accept() is to return. `*peer_length` is 0 if the handover failed. */
int receive_handover(int carrier, struct sockaddr_storage *peer, socklen_t *peer_length);

/*
 * In a backend: sends a CancelRequest on the carrier, if there is one, and waits until the endpoint
 * has passed it to the other instances. Otherwise it could hit the client's next statement.
 */
void return_cancel_request(const void *packet, size_t length);

/* The postmaster closes a client's connection after fork(). This closes the carrier with it. */
void handover_on_close(int fd);
