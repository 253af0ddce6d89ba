"""conda-forge's builds of OpenTofu and the AWS provider, pointed at Boreal."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
from contextlib import contextmanager

from rattler import Channel, Subdir, VirtualPackage, install, solve

from tests.support.aws_account import Account

PACKAGES = ["opentofu 1.11.*", "terraform-provider-aws 6.46.*"]


async def _fetch(prefix):
    records = await solve(
        [Channel("conda-forge")],
        PACKAGES,
        platforms=[Subdir.current(), "noarch"],
        virtual_packages=VirtualPackage.detect(),
    )
    await install(records, target_prefix=prefix, show_progress=False)


@contextmanager
def opentofu(configuration, exports, home, **variables):
    """Yields what runs a command of OpenTofu, which knows only Boreal's endpoint and keys."""
    prefix, work = home / "prefix", home / "work"
    work.mkdir()
    shutil.copy(configuration, work)
    environment = {
        **Account(exports).variables,
        **{name: value for name, value in os.environ.items() if name.startswith("GIT_")},
        "PATH": os.environ["PATH"],
        "HOME": str(home),
        "AWS_EC2_METADATA_DISABLED": "true",
        "CHECKPOINT_DISABLE": "1",
        "TF_INPUT": "0",
        **{f"TF_VAR_{name}": value for name, value in variables.items()},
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

    try:
        asyncio.run(_fetch(prefix))
        # Modules name the provider without a registry, which then is OpenTofu's.
        plugins, own = prefix / "plugins" / "registry.terraform.io", "registry.opentofu.org"
        shutil.copytree(plugins, plugins.with_name(own), copy_function=os.link)
        run("init", f"-plugin-dir={prefix / 'plugins'}")
        yield run
    finally:
        shutil.rmtree(prefix, ignore_errors=True)  # about a gigabyte
