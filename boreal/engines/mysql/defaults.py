"""The defaults that depend on a MySQL cluster's version. Pure.

Instances run with these values, and the AWS API reports them as the defaults of a parameter group.
Every other setting has the default in `parameters.PARAMETERS`.
"""

from __future__ import annotations

from typing import Final

from boreal.engines.differences.mysql_defaults import DEFAULTS
from boreal.model.aurora_versions import is_version_3

_OF_VERSION_3: Final = {
    "authentication_policy": "*:mysql_native_password",
    "restrict_fk_on_non_standard_key": "0",
}
"""The settings that make the server accept what Aurora MySQL version 3 accepts."""


def defaults_of(version: str) -> dict[str, str]:
    """The default settings for a version of Aurora MySQL, such as 3.08.2. Empty means the
    newest.
    """
    major = "3" if is_version_3(version) else "8.4"
    auroras = {each.name: each.value for each in DEFAULTS if each.only_version in {"", major}}
    return (_OF_VERSION_3 if major == "3" else {}) | auroras
