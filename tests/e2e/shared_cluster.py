"""One cluster for many modules of tests, since to make one is most of what a short module costs."""

from __future__ import annotations

from contextlib import ExitStack

from boreal.local.process_record import ProcessState
from boreal.local.processes import LocalProcesses
from tests.e2e.local import LocalCluster, local_cluster
from tests.e2e.roles import settled
from tests.support.waiting import TIMEOUT_S

_FIRST = "db-1"
_LEFT = """
    select distinct coalesce(
        'drop extension if exists ' || quote_ident(extname) || ' cascade',
        format('drop %s if exists %s cascade',
            case relkind when 'v' then 'view' when 'm' then 'materialized view'
                when 'S' then 'sequence' else 'table' end, pg_class.oid::regclass))
    from pg_class
        left join pg_depend on (classid, objid, deptype) = ('pg_class'::regclass, pg_class.oid, 'e')
        left join pg_extension on pg_extension.oid = refobjid
    where relnamespace = 'public'::regnamespace and relkind in ('r', 'p', 'v', 'm', 'S')
        and pg_has_role(relowner, 'usage')
    order by 1
"""
"""What drops the relations that the module before has left, or the extensions that own them."""


class SharedCluster:
    """Invariant: an acquired cluster runs whole, db-1 writes, and it has no tables of others."""

    kind: type[LocalCluster] = LocalCluster
    options: tuple[str, ...] = ("--postgres=bundled",)
    ledger = "create table ledger (client text, n int, primary key (client, n))"
    any_writer = False
    """Whether another instance than db-1 may stay the writer, which saves a failover."""

    def __init__(self) -> None:
        self._kept = ExitStack()
        self._cluster: LocalCluster | None = None

    def acquire(self, readers: int) -> LocalCluster:
        """The cluster, with so many readers."""
        if self._cluster is None:
            options = (f"--readers={readers}", *self.options)
            self._cluster = self._kept.enter_context(local_cluster(*options, kind=self.kind))
        else:
            self._tidy(self._cluster, readers)
        return self._cluster

    def discard(self) -> None:
        """End it; who comes next gets a new one."""
        self._cluster = None
        self._kept.close()

    def _tidy(self, cluster: LocalCluster, readers: int) -> None:
        if not self._is_whole(cluster):
            cluster.up()
        settled(cluster)  # the module before may have ended one a moment ago
        writers = cluster.instances[: readers + 1] if self.any_writer else (_FIRST,)
        if cluster.writer_name() not in writers:
            cluster.boreal("failover", f"--target={_FIRST}", timeout_s=TIMEOUT_S)
        for name in cluster.instances[readers + 1 :]:
            cluster.boreal("remove-reader", name)
        if len(cluster.instances) <= readers:
            cluster.up(f"--readers={readers}")
        self._drop_leftovers(cluster)

    def _drop_leftovers(self, cluster: LocalCluster) -> None:
        left = "; ".join(statement for (statement,) in cluster.query(_LEFT))
        if left:
            cluster.query(left)

    def _is_whole(self, cluster: LocalCluster) -> bool:
        """Whether every process runs: `up` would find nothing to do."""
        processes = LocalProcesses(cluster.directory)
        states = {processes.status(name).state for name in cluster.config.names}
        return states == {ProcessState.RUNNING}
