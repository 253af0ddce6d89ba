"""The configuration of a compute node, from its command line."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from boreal.security.log_key import LogKey
from boreal.system.advice import Selection
from boreal.types import InstanceName

INTEGRATION = "boreal_integration"
"""The database account with which a zero-ETL integration reads all tables and the change log."""
BLUE_GREEN = "boreal_blue_green"
"""The account with which a blue/green deployment replicates and compares all tables."""
ADMIN = "boreal_admin"
"""The internal superuser. Only the agent's OS account can use it, over the Unix socket."""
MASTER = "boreal"
"""The user's master role. Not a superuser."""


Settings = tuple[tuple[str, str], ...]
"""Server settings as (name, value). If a name repeats, the last value wins."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ComputeConfig:
    """One compute node's settings."""

    name: InstanceName
    data_dir: Path
    engine_dir: Path
    """Where the engine's binaries and Boreal's C libraries are installed."""
    host: str
    """The listen address of the agent and the database server."""
    control: str
    port: int
    """The port of the agent's gRPC service."""
    postgres_port: int
    master_password: str
    postgres: str | None = None
    """The PostgreSQL to run: an installation directory, `bundled`, or None for the default."""
    mysql: str | None = None
    """The MySQL to run: an installation directory, or None for the one that Boreal downloads."""
    cluster: str = ""
    """The cluster that the node belongs to; empty for the first cluster on these storage nodes."""
    identifier: str = ""
    """The instance's name as SQL shows it, if the user chose one. The control plane reports it."""
    aurora_version: str = ""
    """The Aurora MySQL version that the user asked for, such as 3.08.2; empty for the newest."""
    tier: int = 1
    """Failover priority, until the control plane reports another: 0 is promoted first, 15 last."""
    cache_bytes: int = 0
    """A soft limit on the local page cache; 0: none."""
    settings: Settings = ()
    """Additional server settings."""
    metrics_port: int | None = None
    """The HTTP port for metrics; None: disabled."""
    tls_dir: Path | None = None
    """The node's certificates (`boreal.rpc.identity`); None: no TLS."""
    advertise: str | None = None
    """The host by which others reach this node; None: `host`."""
    follow_power: bool = False
    """Whether the instance stops by itself while its cluster is paused or stopped."""
    takes_handovers: bool = True
    """Whether endpoints pass accepted client sockets to the server, instead of proxying."""
    shared_handover_dir: Path | None = None
    """The directory for handover sockets, shared with the endpoints; None to use `run_dir`.

    Each instance has a subdirectory in it.
    """

    access_keys: Path | None = None
    """A JSON file of access keys and secrets for IAM tokens; None: no IAM logins."""
    fleet_dir: str = ""
    """The `--data-dir` that users' commands need for this fleet; empty if they need none."""
    credential_faults: Path | None = None
    """The directory of the cluster's `CredentialFaults`; None in containers."""
    encrypt: bool = False
    """Whether a volume that this instance creates must be encrypted at rest."""
    encrypted_storage: bool = False
    """Whether the storage nodes encrypt every volume, also one that does not require it."""
    log_key: LogKey | None = None
    """The key of the server's log files; None if they are in plain text."""
    loopback_network: int = 0
    """The second octet N of a local cluster's endpoint addresses, 127.N.x.y."""
    instance_domain: str = ""
    """The DNS domain in which each instance's endpoint is NAME.DOMAIN; empty if there is none."""
    known_as: tuple[str, ...] = ()
    """The HOST:PORT values that an IAM token may be signed for, besides the cluster's endpoints."""

    def advice(self, text: str) -> str:
        """Return a message for SQL clients, whose commands select this instance's cluster."""
        # The engines get their refusals as lines, with fields that "|" separates.
        directory = "DIR" if {"|", "\n"} & set(self.fleet_dir) else self.fleet_dir
        return Selection(cluster=self.cluster, data_dir=directory).complete(text)

    @property
    def address(self) -> str:
        """HOST:PORT by which others reach the agent. PostgreSQL is at the same host."""
        return f"{self.advertise or self.host}:{self.port}"

    @property
    def pgdata(self) -> Path:
        """PostgreSQL's data directory: a cache, rebuilt from storage at every start."""
        return self.data_dir / "pgdata"

    @property
    def run_dir(self) -> Path:
        """The directory of the Unix sockets of the server and the agent."""
        return self.data_dir / "run"

    @property
    def log_dir(self) -> Path:
        """The directory of the server's log files, which is kept across restarts."""
        return self.data_dir / "logs"

    @property
    def page_socket(self) -> Path:
        """The Unix socket on which the database server's shim requests missing pages from the
        agent.
        """
        return self.run_dir / "pages"

    @property
    def login_socket(self) -> Path:
        """The socket on which the server has IAM tokens checked."""
        return self.run_dir / "logins"

    @property
    def aws_socket(self) -> Path:
        """The Unix socket on which PostgreSQL's `aws_s3` and `aws_lambda` reach the agent."""
        return self.run_dir / "aws"

    @property
    def walsender_dir(self) -> Path:
        """The socket directory of the agent's walsender."""
        return self.run_dir / "feed"

    @property
    def handover_dir(self) -> Path | None:
        """The directory of `handover_socket`."""
        if not self.takes_handovers:
            return None
        if self.shared_handover_dir is None:
            return self.run_dir / "handover"
        return self.shared_handover_dir / self.name

    @property
    def handover_socket(self) -> Path | None:
        """The socket that receives connections accepted by an endpoint; None: TCP only."""
        folder = self.handover_dir
        return folder / f".s.PGSQL.{self.postgres_port}" if folder else None
