"""The shared library: types, errors, the quorum protocol, RPC, engines and the client.

It imports no service. Each package imports only those in later lines, which `make check` enforces:

    testing                     `Cluster` and the pytest fixtures
    command_line                options and error display, for the `boreal` command and the lab
    mysql_inspection            reads a MySQL server's tables and definitions
    operations                  what the `boreal` command does, without the terminal
    local, cost                 a fleet's processes and directories on this machine; prices
    client                      clients of the control plane, the AWS API and Kubernetes
    archive                     backups in an object store
    engines, security           PostgreSQL's and MySQL's formats and builds; credentials
    model, installation,        a cluster's sizes, limits and addresses; downloads;
      comparison                the comparison of a source's rows with its replica's
    concurrency                 tasks, locks and bounded waits
    rpc, observability          gRPC and framed streams; logs and metrics
    system, quorum              the operating system; the quorum protocol
    names, types, errors        the modules that all of them share

PYTEST_DONT_REWRITE keeps pytest from warning a program that imports this before `pytest.main`.
"""

__version__ = "2.1.0.dev0"
"""The version, as in pyproject.toml. Reading the package's metadata would slow down every start."""
