"""Validates how a call wants the master user to log in: by a password, a secret or IAM."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from aws_api.engines.interface import Engine
from aws_api.rds.context import Parameters, RdsContext
from aws_api.rds.master_user import AUTHENTICATION, BY_IAM, Credentials, new_password
from aws_api.rds.options import IAM_AUTHENTICATION
from aws_api.rds.refusals import require_primary
from aws_api.rds.resources import Cluster
from aws_api.refusals.access import NOT_MANAGED, SECRET_KEY
from aws_api.secrets import store
from aws_api.wire.errors import AwsError
from boreal.engines import POSTGRES
from boreal.names import MASTER_USER

_PASSWORD: Final = "MasterUserPassword"  # noqa: S105
_MANAGE: Final = "ManageMasterUserPassword"
_ROTATE: Final = "RotateMasterUserPassword"
_KEY: Final = "MasterUserSecretKmsKeyId"
_COMBINATION: Final = "InvalidParameterCombination"
_PASSWORD_LENGTH: Final = range(8, 129)
"""The widest range of any engine. `aws_api.refusals` has the lower maximums."""
_NOT_IN_PASSWORDS: Final = frozenset('/"@ ')


def check_username(engine: Engine, name: str) -> str:
    """Validate a `MasterUsername`, and return it. Raises AwsError."""
    if not name:
        raise _missing("MasterUsername")
    if not engine.usernames.fullmatch(name):
        raise AwsError("InvalidParameterValue", f"MasterUsername {name} is not valid.")
    if engine.reserved_usernames.fullmatch(name):
        raise AwsError("InvalidParameterValue", f"MasterUsername {name} is a reserved word.")
    return name


def of_new_cluster(
    context: RdsContext, engine: Engine, options: Mapping[str, Any], parameters: Parameters
) -> Credentials:
    """The credentials that CreateDBCluster asks for, with these cluster `options`.

    Raises AwsError.
    """
    _check_key(context, "", parameters)
    if parameters.get(AUTHENTICATION) == BY_IAM:
        return _by_iam(engine, options, parameters)
    return _by_password(parameters)


def changed(
    context: RdsContext, cluster: Cluster, options: Mapping[str, Any], parameters: Parameters
) -> Credentials | None:
    """The credentials that ModifyDBCluster asks for; None if it changes none. Raises AwsError.

    `options` are the cluster's after the call.
    """
    secret = context.private(cluster.key).secret
    _check_key(context, secret, parameters)
    _check_change(context, secret, parameters)
    by_iam = parameters.get(AUTHENTICATION) == BY_IAM
    starts_managing = parameters.get(_MANAGE) and not secret
    sets_password = _PASSWORD in parameters or starts_managing or parameters.get(_ROTATE)
    has_choice = cluster.engine.catalog_name == POSTGRES and cluster.master_username != MASTER_USER
    authentication = parameters.get(AUTHENTICATION, "") if has_choice else ""
    if not (by_iam or sets_password or authentication):
        return None
    require_primary(cluster, _COMBINATION, "Change the master user in")
    if cluster.master_username == MASTER_USER:
        remedy = "use `aws secretsmanager rotate-secret`" if secret else "use ALTER USER"
        raise AwsError(
            _COMBINATION,
            f"{MASTER_USER} is the master user of every cluster that `boreal` makes, and always "
            f"has a password. To change it, {remedy}.",
        )
    if by_iam:
        return _by_iam(cluster.engine, options, parameters)
    if not sets_password:
        return Credentials(authentication=authentication)
    new = _by_password({_MANAGE: True} if parameters.get(_ROTATE) else parameters)
    return replace(new, authentication=authentication)


def _by_iam(engine: Engine, options: Mapping[str, Any], parameters: Parameters) -> Credentials:
    if engine.catalog_name != POSTGRES:
        problem = "is only for PostgreSQL"
    elif given := [name for name in (_PASSWORD, _MANAGE, _ROTATE) if parameters.get(name)]:
        problem = f"cannot be combined with {given[0]}"
    elif not options.get(IAM_AUTHENTICATION):
        problem = "needs EnableIAMDatabaseAuthentication"
    else:
        return Credentials(authentication=BY_IAM)
    raise AwsError(_COMBINATION, f"{AUTHENTICATION} {BY_IAM} {problem}.")


def _by_password(parameters: Parameters) -> Credentials:
    if parameters.get(_MANAGE):
        if _PASSWORD in parameters:
            message = f"You can't specify {_PASSWORD} when you specify {_MANAGE}."
            raise AwsError(_COMBINATION, message)
        return Credentials(password=new_password(), managed=True, kms_key=parameters.get(_KEY, ""))
    if _PASSWORD not in parameters:
        raise _missing(_PASSWORD)
    return Credentials(password=_check_password(parameters[_PASSWORD]))


def _check_key(context: RdsContext, secret: str, parameters: Parameters) -> None:
    """Raise AwsError for a KMS key, unless it is for a new secret or the one that `secret` has."""
    if not (key := parameters.get(_KEY)):
        return
    if not parameters.get(_MANAGE):
        message = f"{_KEY} needs {_MANAGE} in the same call."
    elif secret and store.key_arn(context.region, key) != store.key_arn(
        context.region, store.find(context.records, secret).kms_key
    ):
        message = f"The key of a secret cannot be changed. Turn {_MANAGE} off and on again."
    else:
        return
    SECRET_KEY.enforce(message, like_aurora=context.like_aurora())


def _check_change(context: RdsContext, secret: str, parameters: Parameters) -> None:
    """Raise AwsError for parameters that contradict each other, or whether there is a `secret`."""
    manages = parameters.get(_MANAGE)
    is_replaced = _PASSWORD in parameters or parameters.get(AUTHENTICATION) == BY_IAM
    message = ""
    if manages is False and not secret:
        NOT_MANAGED.enforce(
            f"The master password is not managed in Secrets Manager. Leave {_MANAGE} out.",
            like_aurora=context.like_aurora(),
        )
    if secret and manages is False and not is_replaced:
        message = f"Specify the new {_PASSWORD}, too."
    elif secret and manages is None and is_replaced:
        message = (
            f"You can't specify {_PASSWORD if _PASSWORD in parameters else BY_IAM} for a DB "
            "cluster whose password is managed in Secrets Manager, unless you turn "
            f"{_MANAGE} off."
        )
    elif parameters.get(_ROTATE):
        if not secret:
            message = f"There is no secret to rotate: turn {_MANAGE} on."
        elif not parameters.get("ApplyImmediately"):
            message = (
                "You must apply the change immediately when rotating the master user password."
            )
    if message:
        raise AwsError(_COMBINATION, message)


def _missing(name: str) -> AwsError:
    message = f"The parameter {name} must be provided and must not be blank."
    return AwsError("InvalidParameterValue", message)


def _check_password(password: str) -> str:
    if len(password) not in _PASSWORD_LENGTH:
        short = len(password) < _PASSWORD_LENGTH.start
        bound = "shorter than 8" if short else "longer than 128"
        raise AwsError(
            "InvalidParameterValue",
            "The parameter MasterUserPassword is not a valid password because it is "
            f"{bound} characters.",
        )
    if _NOT_IN_PASSWORDS.intersection(password) or not password.isprintable():
        raise AwsError(
            "InvalidParameterValue",
            "The parameter MasterUserPassword is not a valid password. Only printable ASCII "
            "characters besides '/', '@', '\"', ' ' may be used.",
        )
    return password
