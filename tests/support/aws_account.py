"""AWS's command line and SDK, as somebody uses them who has what Boreal tells a shell."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import boto3

from tests.support.waiting import TIMEOUT_S

_AWS = str(Path(sys.executable).with_name("aws"))


class Account:
    """Somebody who ran `eval "$(boreal aws-env)"`, or sourced an `aws.env`."""

    def __init__(self, exports: str) -> None:
        """`exports` are lines for a shell; notices among them are skipped."""
        lines = [line for line in exports.splitlines() if line.startswith("export ")]
        words = shlex.split(" ".join(lines))
        self.variables = dict(word.split("=", 1) for word in words if word != "export")

    @property
    def root_key(self) -> dict[str, str]:
        return {
            "AccessKeyId": self.variables["AWS_ACCESS_KEY_ID"],
            "SecretAccessKey": self.variables["AWS_SECRET_ACCESS_KEY"],
        }

    def client(self, service: str, key: dict[str, Any] | None = None, **options: Any) -> Any:
        """Of boto3. `key` is as IAM or STS return it; the default is the root key.

        `options` are boto3's, such as `region_name`.
        """
        key = key or self.root_key
        return boto3.client(
            service,
            endpoint_url=self.variables["AWS_ENDPOINT_URL"],
            aws_access_key_id=key["AccessKeyId"],
            aws_secret_access_key=key["SecretAccessKey"],
            aws_session_token=key.get("SessionToken"),
            verify=self.variables.get("AWS_CA_BUNDLE"),
            **{"region_name": self.variables["AWS_REGION"], **options},
        )

    def aws(self, command: str) -> Any:
        """The JSON that the command line prints. AssertionError if it fails."""
        return json.loads(self.text(command) or "null")

    def text(self, command: str) -> str:
        """The same as text, for commands that print no JSON."""
        words = [_AWS, *shlex.split(command), "--output=json"]
        if "--endpoint-url" not in command:
            words.append(f"--endpoint-url={self.variables['AWS_ENDPOINT_URL']}")
        done = subprocess.run(
            words,
            env={**os.environ, **self.variables},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()
