"""Blue/green deployments: a clone that follows its source, and takes its place on request.

    PUBLISHING -> CLONING -> UPGRADING -> SUBSCRIBING -> AVAILABLE <-> PREPARING
                                                             ^             v
          INVALID <- (any of those)                          `-------- SWITCHING
                                                                           v
                                                           COMPLETED <- EXCHANGING

The catalog cannot rename a cluster, so the two exchange their volumes and configurations instead.
Endpoints, secrets and backups stay with blue's entry. One commit, which ends SWITCHING, gives it a
branch of green's volume. That commit is possible only while the drained writer is the last one that
was assigned, so blue has no commit that green lacks.

Start reading at `transitions.py`.
"""
