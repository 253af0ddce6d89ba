"""Goal: OpenTofu with the AWS provider manages Boreal's clusters, and a second plan has no changes.

Method: conda-forge's builds of both apply `opentofu.tf` in strict mode, change it and destroy.
"""

from __future__ import annotations

import asyncio
import os
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from rattler import Channel, Subdir, VirtualPackage, install, solve

from tests.e2e.test_aws import names
from tests.support.aws_account import Account

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

PACKAGES = ["opentofu 1.11.*", "terraform-provider-aws 6.46.*"]


async def fetch(prefix):
    records = await solve(
        [Channel("conda-forge")],
        PACKAGES,
        platforms=[Subdir.current(), "noarch"],
        virtual_packages=VirtualPackage.detect(),
    )
    await install(records, target_prefix=prefix, show_progress=False)


@pytest.fixture
def exports(cluster):
    yield cluster.boreal("aws-env", "--strict")
    cluster.boreal("aws-env", "--no-strict")


@pytest.fixture
def tofu(exports, tmp_path):
    """Runs a command of OpenTofu, which knows nothing but Boreal's endpoint and keys."""
    prefix, work = tmp_path / "prefix", tmp_path / "work"
    asyncio.run(fetch(prefix))
    work.mkdir()
    shutil.copy(Path(__file__).with_name("opentofu.tf"), work)
    environment = {
        **dict(word.split("=", 1) for word in shlex.split(exports) if word != "export"),
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        "AWS_EC2_METADATA_DISABLED": "true",
        "CHECKPOINT_DISABLE": "1",
        "TF_INPUT": "0",
    }

    def run(verb, *arguments):
        done = subprocess.run(
            [prefix / "bin" / "tofu", verb, "-no-color", *arguments],
            cwd=work,
            env=environment,
            capture_output=True,
            text=True,
            timeout=900,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    run("init", f"-plugin-dir={prefix / 'plugins'}")
    yield run
    shutil.rmtree(prefix)  # about a gigabyte


def test_apply_plan_and_destroy(exports, tofu):
    tofu("apply", "-auto-approve")
    tofu("plan", "-detailed-exitcode")
    assert tofu("output", "-raw", "clone_database") == "orders"
    tofu("apply", "-auto-approve", "-var=work_mem=16384")
    tofu("plan", "-detailed-exitcode", "-var=work_mem=16384")
    tofu("destroy", "-auto-approve")
    assert names(Account(exports).client("rds")) == ["main"]
