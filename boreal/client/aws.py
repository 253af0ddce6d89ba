"""A client of Boreal's AWS API, for `boreal top`, `boreal cost` and the console."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

import botocore.session
from botocore import exceptions
from botocore.config import Config

from boreal.errors import BadUsage, NotNow, UnknownOutcome, Unreachable

_REQUIRED: Final = ("AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION")
_CONFIG: Final = Config(
    retries={"total_max_attempts": 1}, connect_timeout=5, read_timeout=120, proxies={}
)
_UPGRADE: Final = (
    f". It is newer than the installed botocore, {botocore.__version__}: upgrade botocore, or "
    "install Boreal as a tool with pipx or uv"
)


class AwsRefusal(BadUsage):
    """An error response in which the AWS API refuses a request."""

    aws_code = ""
    """AWS's error code, such as DBClusterNotFoundFault."""


class AwsClient:
    """A blocking, thread-safe client of Boreal's AWS API. Calls raise BorealError.

    It uses only the endpoint and the key that it is given, never the user's AWS profile.
    """

    def __init__(self, variables: Mapping[str, str]) -> None:
        """Configure the client from the variables of `boreal aws-env`. Raises BadUsage if one is
        missing.
        """
        if missing := [name for name in _REQUIRED if not variables.get(name)]:
            raise BadUsage(
                f"the cluster's AWS API is needed, and {', '.join(missing)} is not set; "
                "source the aws.env that `make secrets` or `boreal aws-keys` wrote"
            )
        self.url = variables["AWS_ENDPOINT_URL"]
        self.region = variables["AWS_REGION"]
        self._variables = variables
        self._session = botocore.session.Session(session_vars={"profile": (None, None, None, None)})
        self._clients: dict[str, Any] = {}
        self._lock = threading.Lock()

    def call(self, service: str, operation: str, **parameters: Any) -> dict[str, Any]:
        """Make one API call, named as in boto3: `call("rds", "describe_db_clusters")`."""
        with self._errors():
            return dict(getattr(self._client(service), operation)(**parameters))

    def every_page(self, service: str, operation: str, **parameters: Any) -> dict[str, Any]:
        """Make a paginated API call, and return the result with the lists of all pages joined."""
        with self._errors():
            pages = self._client(service).get_paginator(operation).paginate(**parameters)
            return dict(pages.build_full_result())

    def has_parameter(self, service: str, operation: str, name: str) -> bool:
        """Whether the installed botocore knows this parameter of a call."""
        meta = self._client(service).meta
        model = meta.service_model.operation_model(meta.method_to_api_mapping[operation])
        return name in model.input_shape.members

    def close(self) -> None:
        """Close the connections to all AWS services that were called."""
        for each in self._clients.values():
            each.close()

    def _client(self, service: str) -> Any:
        with self._lock:
            if service not in self._clients:
                self._clients[service] = self._session.create_client(
                    service,
                    endpoint_url=self.url,
                    region_name=self.region,
                    aws_access_key_id=self._variables["AWS_ACCESS_KEY_ID"],
                    aws_secret_access_key=self._variables["AWS_SECRET_ACCESS_KEY"],
                    aws_session_token=self._variables.get("AWS_SESSION_TOKEN"),
                    verify=self._variables.get("AWS_CA_BUNDLE"),
                    config=_CONFIG,
                )
            return self._clients[service]

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except exceptions.ClientError as error:
            details = error.response.get("Error", {})
            message = details.get("Message") or str(error)
            if error.response["ResponseMetadata"].get("HTTPStatusCode", 0) >= 500:
                raise NotNow(message) from error
            refusal = AwsRefusal(message)
            refusal.aws_code = details.get("Code", "")
            raise refusal from error
        except exceptions.ParamValidationError as error:
            remedy = _UPGRADE if "Unknown parameter" in str(error) else ""
            raise BadUsage(f"{error}{remedy}") from error
        except exceptions.ConnectionError as error:
            raise Unreachable(f"the AWS API at {self.url} does not answer: {error}") from error
        except exceptions.BotoCoreError as error:
            raise UnknownOutcome(f"a call to the AWS API at {self.url} failed: {error}") from error
