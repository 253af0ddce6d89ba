"""The cluster endpoints: fixed addresses that lead to the current writer or to a reader.

An endpoint accepts a connection, chooses an instance by role, and passes the *descriptor* to that
instance's server over a Unix socket (`handover`). After that no byte passes through this process,
and it may even die. Client addresses, authentication and timeouts remain the server's. Where the
two share no directory, the connection is proxied instead (`relay`). While no suitable instance
exists, as during a failover, new connections wait for a bounded time.

    router            from accept to handover; `pending_connection` is one client meanwhile
    protocols/        all that depends on the database's wire protocol
    load_balancing    the choice of an instance (pure), over the state in `route_table`
    sessions          ends the sessions of a deposed writer or a lost reader
    global_writer     the global endpoint of a secondary: tunnels to the primary's region
    routing_watch     follows the control plane's routing
    clone_endpoints   follows the catalog: the other clusters, and custom endpoints (`listeners`)
    init_gate         lets clients wait for the init scripts of a new local fleet
    auto_pause        pauses an idle cluster and resumes it on the next connection
    rehearsal/        a second process, whose endpoints behave as Aurora's do in a failover

Start reading at `router.py`.
"""
