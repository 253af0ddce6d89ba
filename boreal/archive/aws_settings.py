"""S3's address, region, certificate authorities and key, as botocore resolves them.

`boreal aws-env` sets AWS_ENDPOINT_URL, a key pair and a region for Boreal's own API. So
AWS_ENDPOINT_URL is never taken for S3, and while it names another endpoint than the store's, the
variables that `boreal aws-env` sets beside it are ignored too.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from botocore import UNSIGNED
from botocore.config import Config
from botocore.configprovider import ConfiguredEndpointProvider
from botocore.credentials import RefreshableCredentials
from botocore.exceptions import BotoCoreError, ClientError
from botocore.session import Session

from boreal.errors import ArchiveDenied
from boreal.system.environment import STORE_PROFILES

_API_ENDPOINT: Final = "AWS_ENDPOINT_URL"
_REGION: Final = "us-east-1"
_SESSION_VARIABLES: Final = {
    "profile": (None, list(STORE_PROFILES), None, None),
    "region": ("region", ["AWS_REGION", "AWS_DEFAULT_REGION"], _REGION, None),
}
"""The settings that differ from botocore's: a profile's key, variables, default and conversion."""
_CERTIFICATE: Final = re.compile(rb"-----BEGIN CERTIFICATE-----[\w\s+/=]+-----END CERTIFICATE-----")
_SET_BY_AWS_ENV: Final = ("region", "use_fips_endpoint", "use_dualstack_endpoint")


class AwsSettings:
    """Completes an S3 store's options from AWS's variables, `~/.aws` and the machine's role."""

    def __init__(self) -> None:
        self._refreshable: Any = None
        """The cached credentials of an IAM role, which renew themselves before they expire."""

    def complete(self, own: Mapping[str, str]) -> dict[str, str]:
        """Add the options that `own` leaves empty; return none at all if there is no key.

        It may block, and raises ArchiveDenied.
        """
        try:
            session = Session(session_vars=_SESSION_VARIABLES)
            endpoint = own["endpoint"] or _configured_endpoint(session)
            if os.environ.get(_API_ENDPOINT, "").rstrip("/") not in ("", endpoint.rstrip("/")):
                _ignore_aws_env(session)
            key = {} if own["access_key_id"] else self._key(session)
            if not (own["access_key_id"] or key):
                return {}
            region = own["region"] or session.get_config_variable("region").strip() or _REGION
            return {
                **own,
                **key,
                "region": region,
                "endpoint": endpoint or _endpoint_at_aws(session, region),
                "authorities": _authorities(session.get_config_variable("ca_bundle")),
            }
        except (BotoCoreError, ClientError, OSError, ValueError, RuntimeError) as error:
            self._refreshable = None
            # Not the error's text: it may quote a file's line or a credential process's output.
            raise ArchiveDenied(
                f"the AWS settings or credentials cannot be loaded ({type(error).__name__}): "
                "`aws sts get-caller-identity` says why"
            ) from None

    def _key(self, session: Session) -> dict[str, str]:
        credentials = self._refreshable or session.get_credentials()
        if credentials is None:
            return {}
        frozen = credentials.get_frozen_credentials()
        if isinstance(credentials, RefreshableCredentials):
            self._refreshable = credentials
        return {
            "access_key_id": frozen.access_key,
            "secret_access_key": frozen.secret_key,
            "session_token": frozen.token,
        }


def _configured_endpoint(session: Session) -> str:
    """The address of S3 that a variable or the profile names; empty if there is none."""
    if session.get_config_variable("ignore_configured_endpoint_urls"):
        return ""
    variables = {name: value for name, value in os.environ.items() if name != _API_ENDPOINT}
    provider = ConfiguredEndpointProvider(
        session.full_config, session.get_scoped_config(), "s3", variables
    )
    return str(provider.provide() or "").strip()


def _ignore_aws_env(session: Session) -> None:
    for name in _SET_BY_AWS_ENV:
        key, _, default, conversion = session.session_var_map[name]
        session.session_var_map[name] = (key, None, default, conversion)
    session.set_config_variable("ignore_configured_endpoint_urls", value=True)  # for STS and SSO
    session.get_component("credential_provider").remove("env")


def _endpoint_at_aws(session: Session, region: str) -> str:
    unsigned = Config(signature_version=UNSIGNED, defaults_mode="standard")
    with closing(session.create_client("s3", region, config=unsigned)) as client:
        return str(client.meta.endpoint_url)


def _authorities(bundle: str | None) -> str:
    """The certificates in a CA bundle, as PEM; empty without one.

    They are text because the replicator of a restore may not see the caller's files. Whatever else
    the file holds, such as a private key, stays here.
    """
    if not bundle:
        return ""
    remedy = "AWS_CA_BUNDLE, or the profile's ca_bundle, must name a file of PEM certificates"
    try:
        certificates = _CERTIFICATE.findall(Path(bundle).read_bytes())
    except OSError as error:
        raise ArchiveDenied(f"cannot read {bundle}: {error.strerror}. {remedy}") from None
    if not certificates:
        raise ArchiveDenied(f"{bundle} has no certificate. {remedy}")
    return b"\n".join(certificates).decode()
