"""Goal: `deploy/exec.sh` gives a program the keys and the password that the services read.

Method: a stand-in for `docker` runs the container's command on this machine.
"""

import os
import subprocess
import sys
from pathlib import Path

SCRIPT = Path(__file__).parents[3] / "deploy" / "exec.sh"
DOCKER = '#!/bin/sh\n[ "$1" = ps ] && exec echo container\nshift 4\nexec "$@"\n'


def test_secrets_that_were_saved_on_windows_arrive_unchanged(tmp_path):
    (tmp_path / "docker").write_text(DOCKER)
    (tmp_path / "docker").chmod(0o755)
    (tmp_path / "password").write_text("it's $a word\n", encoding="utf-16", newline="\r\n")
    (tmp_path / "keys").write_text('{\n"KEY": "a, b"\n}\n', encoding="utf-8-sig", newline="\r\n")
    variables = {
        "PATH": f"{tmp_path}:{Path(sys.executable).parent}:{os.defpath}",
        "BOREAL_STACK": "stack",
        "BOREAL_PASSWORD_FILE": str(tmp_path / "password"),
        "BOREAL_ACCESS_KEYS": str(tmp_path / "keys"),
    }
    command = [SCRIPT, "printenv", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "PGPASSWORD"]
    assert subprocess.check_output(command, env=variables) == b"KEY\na, b\nit's $a word\n"
