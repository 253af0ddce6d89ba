"""The login of the master user that a local cluster got through the AWS API.

`boreal exec` gives it to applications. It is kept in the cluster's directory, like the password of
the user `boreal`, so it is deleted with the cluster and is in no backup.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.model.login import Login
from boreal.system.files import write_atomic

FILE: Final = "master-login.json"


def store(fleet: Path, name: str, login: Login) -> None:
    """Store the login that the database of the cluster `name` has now. Raises OSError."""
    write_atomic(cluster.directory_of(fleet, name) / FILE, json.dumps(asdict(login)) + "\n")


def read(data_dir: Path, unchanged_since_s: float = float("inf")) -> Login | None:
    """Read a cluster's stored login. Raises BadUsage if it is damaged.

    Returns None if there is none, or if it was stored after the Unix time `unchanged_since_s`.
    """
    path = data_dir / FILE
    try:
        if path.stat().st_mtime > unchanged_since_s:
            return None
        return Login(**json.loads(path.read_text()))
    except FileNotFoundError:
        return None
    except ValueError, TypeError:
        raise BadUsage(f"{path} is damaged. Delete it, and set the master password again") from None
