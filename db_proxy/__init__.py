"""RDS Proxy's data path: many clients share few database connections, one transaction at a time.

The AWS API runs one such process for each proxy (`aws_api.proxy`). It connects to the cluster's
endpoints, which wait for a writer and end a deposed writer's sessions, so it does no routing.

    proxy        the configuration, the listeners and the health check
    endpoint     what logins and sessions share; `credentials` has the passwords and tokens
    session      a client after its login: when it borrows a connection and when it returns it
    pool         the connections to one endpoint of the cluster, and who waits for them
    connection   sockets, with flow control; `certificates` has their TLS contexts
    postgres/, mysql/   the two protocols, and the statements that pin a session

Invariants:

1. A connection serves only clients that logged in as its user.
2. It is returned only outside a transaction, with no request or response under way.
3. What was sent to the database is never sent again.
4. A client is admitted only if the database accepted a login with its key in the last second.
"""
