"""Goal: `boreal aws-keys` makes a key pair once, and tells a shell of it each time."""

from __future__ import annotations

import json
from pathlib import Path

from click.testing import CliRunner, Result

from boreal_cli.main import main


def aws_keys(directory: Path, url: str) -> Result:
    authority = directory / "ca.crt"
    authority.touch()
    told = [str(directory), f"--url={url}", f"--authority={authority}"]
    return CliRunner().invoke(main, ["aws-keys", *told])


def test_keys_stay_and_the_address_may_change(tmp_path: Path) -> None:
    assert aws_keys(tmp_path, "https://localhost:1").exit_code == 0
    ((key, secret),) = json.loads((tmp_path / "access-keys.json").read_text()).items()
    assert aws_keys(tmp_path, "https://localhost:2").exit_code == 0
    told = (tmp_path / "aws.env").read_text().splitlines()
    assert f"export AWS_ACCESS_KEY_ID={key}" in told
    assert f"export AWS_SECRET_ACCESS_KEY={secret}" in told
    assert "export AWS_ENDPOINT_URL=https://localhost:2" in told
    assert f"export AWS_CA_BUNDLE={tmp_path / 'ca.crt'}" in told
    for name in ("access-keys.json", "aws.env"):
        assert (tmp_path / name).stat().st_mode & 0o077 == 0


def test_a_file_without_a_key_is_told_of(tmp_path: Path) -> None:
    (tmp_path / "access-keys.json").write_text("{}")
    refused = aws_keys(tmp_path, "https://localhost:1")
    assert refused.exit_code == 2
    assert "has no key pair" in refused.output
