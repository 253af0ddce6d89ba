"""Goal: the example of docs/s3-and-lambda.md prints what the page shows.

Method: its commands in one shell, with the variables that lead to a real moto and to the fleet.
"""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from boreal.local.ports import free_ports
from tests.support.aws_account import Account
from tests.support.manual import run_page
from tests.support.moto import moto
from tests.support.waiting import TIMEOUT_S

READERS = 1


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_a_file_from_s3_is_queried_through_a_proxy_across_a_failover(cluster):
    (port,), account = free_ports(1), Account(cluster.boreal("aws-env"))
    cluster.query("drop extension if exists aws_commons cascade")
    former, programs = (
        cluster.writer_name(),
        (Path(sys.executable).parent, cluster.engine.home / "bin"),
    )
    with ExitStack() as stack:
        stack.enter_context(moto(port))
        exports = cluster.boreal("aws-env", f"--others=http://127.0.0.1:{port}")
        stack.callback(cluster.boreal, "aws-env", "--others=")
        variables = {
            **Account(exports).variables,
            "AWS_EC2_METADATA_DISABLED": "true",
            "BOREAL_DATA_DIR": str(cluster.directory),
            "PATH": os.pathsep.join((*map(str, programs), os.environ["PATH"])),
        }
        run_page("s3-and-lambda.md", env={**os.environ, **variables}, timeout=TIMEOUT_S)
    assert cluster.writer_name() != former
    rds = account.client("rds")
    role = rds.delete_db_proxy(DBProxyName="shop")["DBProxy"]["RoleArn"]
    rds.remove_role_from_db_cluster(DBClusterIdentifier="main", RoleArn=role)
    cluster.query("drop table goods; drop user shop; drop extension aws_commons cascade")
