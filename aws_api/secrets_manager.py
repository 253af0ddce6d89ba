"""The service `secretsmanager`: what people use beside RDS."""

from __future__ import annotations

import asyncio
import secrets
import string
import uuid
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import replace
from datetime import timedelta
from typing import Any, Final, TypeVar

from aws_api import secret_filters, vault
from aws_api.rds import master
from aws_api.rds.describe import at, tags
from aws_api.rds.desk import Desk
from aws_api.records import Secret
from aws_api.secret_rotation import Rotation
from aws_api.vault import CURRENT
from aws_api.wire.errors import AwsError

Parameters = Mapping[str, Any]
_T = TypeVar("_T")

_ROTATION_CHECK_S: Final = 10
_RECOVERY_DAYS: Final = 30
_RECOVERY_RANGE: Final = range(7, 31)
_BATCH: Final = 20
_LISTED: Final = 100
_UNTRUE: Final = {
    "KmsKeyId": "Boreal has no keys of KMS: secrets are in a file that only its owner may read.",
    "AddReplicaRegions": "there are no other regions.",
    "CrossAccountPrimaryARN": "there are no other accounts.",
    "Type": "nobody else manages secrets here.",
    "RotationLambdaARN": "there is no Lambda. Boreal itself rotates the secrets of master users.",
    "ExternalSecretRotationMetadata": "nobody else manages secrets here.",
    "ExternalSecretRotationRoleArn": "nobody else manages secrets here.",
}
"""What would be ignored."""


class SecretsManager:
    """Secrets of users, and those of master users, whose rotation changes the real password."""

    def __init__(self, desk: Desk) -> None:
        self._desk = desk
        self._records = desk.records
        self._rotation = Rotation(desk)
        self._calls: dict[str, Callable[[Parameters], Coroutine[Any, Any, dict[str, Any]]]] = {
            "GetSecretValue": self._get_value,
            "BatchGetSecretValue": self._get_values,
            "DescribeSecret": self._describe,
            "ListSecrets": self._list,
            "ListSecretVersionIds": self._versions,
            "CreateSecret": self._create,
            "PutSecretValue": self._put_value,
            "UpdateSecret": self._update,
            "DeleteSecret": self._delete,
            "RestoreSecret": self._restore,
            "UpdateSecretVersionStage": self._move_stage,
            "GetResourcePolicy": self._policy,
            "RotateSecret": self._rotate,
            "CancelRotateSecret": self._cancel_rotation,
            "TagResource": self._tag,
            "UntagResource": self._untag,
            "GetRandomPassword": self._random_password,
        }

    async def __call__(
        self, operation: str, parameters: dict[str, Any], caller: object
    ) -> Mapping[str, Any]:
        """Answer a call, or raise AwsError."""
        self._forget_deleted()
        call = self._calls.get(operation)
        if call is None:
            raise AwsError("InvalidRequestException", f"Boreal has no {operation}.")
        return await call(parameters)

    async def rotate_on_schedule(self) -> None:
        """Run the rotation schedules until cancelled."""
        while True:
            await self._rotation.rotate_due()
            await asyncio.sleep(_ROTATION_CHECK_S)

    def _forget_deleted(self) -> None:
        now = self._desk.clock()
        for each in self._records.every(Secret):
            if each.deleted_at and each.deleted_at <= now:
                self._records.drop(each)

    def _living(self, parameters: Parameters) -> Secret:
        secret = vault.find(self._records, parameters["SecretId"])
        if secret.deleted_at:
            raise AwsError(
                "InvalidRequestException",
                "You can't perform this operation on the secret because it was marked for "
                "deletion.",
            )
        return secret

    def _free(self, parameters: Parameters) -> Secret:
        """One that is nobody's but its user's."""
        secret = self._living(parameters)
        _check_free(secret)
        return secret

    # --- reading ---------------------------------------------------------------------------------

    async def _get_value(self, parameters: Parameters) -> dict[str, Any]:
        await master.sync_password(self._desk, self._living(parameters).cluster)
        return _value(self._living(parameters), parameters)

    async def _get_values(self, parameters: Parameters) -> dict[str, Any]:
        if ("SecretIdList" in parameters) == ("Filters" in parameters):
            raise AwsError(
                "InvalidParameterException",
                "Either 'SecretIdList' or 'Filters' must be provided, but not both.",
            )
        if "MaxResults" in parameters and "Filters" not in parameters:
            raise AwsError(
                "InvalidParameterException",
                "'Filters' not specified. 'Filters' must also be specified when 'MaxResults' is "
                "provided.",
            )
        asked = parameters.get("SecretIdList", [])
        more: dict[str, str] = {}
        if "Filters" in parameters:
            found, more = self._page(parameters, _BATCH)
            asked = [each.name for each in found]
        values, errors = [], []
        for given in asked:
            try:
                values.append(await self._get_value({"SecretId": given}))
            except AwsError as error:
                errors.append(
                    {"SecretId": given, "ErrorCode": error.code, "Message": error.message}
                )
        return {"SecretValues": values, "Errors": errors, **more}

    def _shown(self, secret: Secret) -> dict[str, Any]:
        shown: dict[str, Any] = {
            "ARN": secret.arn,
            "Name": secret.name,
            "CreatedDate": at(secret.created_at),
            "LastChangedDate": at(secret.changed_at),
        }
        if secret.description:
            shown["Description"] = secret.description
        if secret.tags:
            shown["Tags"] = tags(secret.tags)
        if secret.cluster:
            shown |= {"OwningService": "rds", **self._rotation.describe(secret)}
        if secret.deleted_at:
            shown["DeletedDate"] = at(secret.deleted_at)
        return shown

    async def _describe(self, parameters: Parameters) -> dict[str, Any]:
        secret = vault.find(self._records, parameters["SecretId"])
        stages = _stages(secret)
        return {**self._shown(secret), **({"VersionIdsToStages": stages} if stages else {})}

    def _page(self, parameters: Parameters, most: int) -> tuple[list[Secret], dict[str, str]]:
        """What is asked for, `most` of it unless it says so, and the token for what comes after."""
        deleted = parameters.get("IncludePlannedDeletion", False)
        there = [each for each in self._records.every(Secret) if deleted or not each.deleted_at]
        found = secret_filters.chosen(there, self._desk.region, parameters)
        return _paged(found, parameters, most)

    async def _list(self, parameters: Parameters) -> dict[str, Any]:
        found, more = self._page(parameters, _LISTED)
        shown = []
        for each in found:
            stages = _stages(each)
            told = {"SecretVersionsToStages": stages} if stages else {}
            shown.append({**self._shown(each), **told})
        return {"SecretList": shown, **more}

    async def _versions(self, parameters: Parameters) -> dict[str, Any]:
        secret = vault.find(self._records, parameters["SecretId"])
        old = parameters.get("IncludeDeprecated", False)
        versions = [
            {
                "VersionId": name,
                "VersionStages": each["stages"],
                "CreatedDate": at(each["created_at"]),
            }
            for name, each in secret.versions.items()
            if each["stages"] or old
        ]
        page, more = _paged(versions, parameters, _LISTED)
        return {"ARN": secret.arn, "Name": secret.name, "Versions": page, **more}

    # --- writing ---------------------------------------------------------------------------------

    async def _create(self, parameters: Parameters) -> dict[str, Any]:
        _check_true(parameters)
        name = parameters["Name"]
        known = self._records.get(Secret, name)
        if (
            known
            and not known.deleted_at
            and parameters.get("ClientRequestToken") in known.versions
        ):
            return self._keep(known, parameters)  # the call is repeated
        if known and known.deleted_at:
            raise AwsError(
                "InvalidRequestException",
                "You can't create this secret because a secret with this name is already scheduled "
                "for deletion.",
            )
        if known:
            raise AwsError(
                "ResourceExistsException",
                f"The operation failed because the secret {name} already exists.",
            )
        made = vault.new(
            self._desk.region,
            name,
            self._desk.clock(),
            description=parameters.get("Description", ""),
            tags={tag["Key"]: tag.get("Value", "") for tag in parameters.get("Tags", ())},
        )
        return self._keep(made, parameters)

    def _change(self, secret: Secret, **changes: Any) -> None:
        self._records.put(replace(secret, changed_at=self._desk.clock(), **changes))

    def _keep(self, secret: Secret, parameters: Parameters) -> dict[str, Any]:
        """With the value that is given, if one is."""
        binary, text = parameters.get("SecretBinary"), parameters.get("SecretString")
        if binary is not None and text is not None:
            raise AwsError(
                "InvalidParameterException",
                "You can't specify both a binary secret value and a string secret value in the "
                "same secret.",
            )
        answer = {"ARN": secret.arn, "Name": secret.name}
        value = binary.hex() if binary is not None else text
        if value is None:
            self._change(secret)
            return answer
        version = parameters.get("ClientRequestToken") or str(uuid.uuid4())
        secret = vault.with_value(
            secret,
            value,
            self._desk.clock(),
            binary=binary is not None,
            token=version,
            stages=tuple(parameters.get("VersionStages", (CURRENT,))),
        )
        self._records.put(secret)
        return {**answer, "VersionId": version}

    async def _put_value(self, parameters: Parameters) -> dict[str, Any]:
        if not {"SecretString", "SecretBinary"} & parameters.keys():
            raise AwsError(
                "InvalidRequestException", "You must provide either SecretString or SecretBinary."
            )
        answer = self._keep(self._free(parameters), parameters)
        kept = vault.find(self._records, answer["ARN"]).versions[answer["VersionId"]]
        return {**answer, "VersionStages": kept["stages"]}

    async def _update(self, parameters: Parameters) -> dict[str, Any]:
        _check_true(parameters)
        secret = self._free(parameters)
        described = replace(secret, description=parameters.get("Description", secret.description))
        return self._keep(described, parameters)

    async def _move_stage(self, parameters: Parameters) -> dict[str, Any]:
        """UpdateSecretVersionStage: what a rotation of one's own ends with."""
        secret = self._free(parameters)
        moved = vault.with_stage(
            secret,
            parameters["VersionStage"],
            parameters.get("RemoveFromVersionId"),
            parameters.get("MoveToVersionId"),
        )
        self._change(moved)
        return {"ARN": secret.arn, "Name": secret.name}

    async def _delete(self, parameters: Parameters) -> dict[str, Any]:
        forced = parameters.get("ForceDeleteWithoutRecovery", False)
        days = parameters.get("RecoveryWindowInDays", _RECOVERY_DAYS)
        if days not in _RECOVERY_RANGE:
            raise AwsError(
                "InvalidParameterException",
                "The RecoveryWindowInDays value must be between 7 and 30 days (inclusive).",
            )
        if forced and "RecoveryWindowInDays" in parameters:
            raise AwsError(
                "InvalidParameterException",
                "You can't use ForceDeleteWithoutRecovery in conjunction with "
                "RecoveryWindowInDays.",
            )
        now = self._desk.clock()
        if forced:
            return {**self._forget(parameters["SecretId"]), "DeletionDate": at(now)}
        secret = self._free(parameters)
        gone_at = now + timedelta(days=days).total_seconds()
        self._change(secret, deleted_at=gone_at)
        return {"ARN": secret.arn, "Name": secret.name, "DeletionDate": at(gone_at)}

    def _forget(self, given: str) -> dict[str, Any]:
        """Delete it now. It may be marked for that already, or gone."""
        try:
            secret = vault.find(self._records, given)
        except AwsError:
            return {"ARN" if given.startswith("arn:") else "Name": given}
        _check_free(secret)
        self._records.drop(secret)
        return {"ARN": secret.arn, "Name": secret.name}

    async def _restore(self, parameters: Parameters) -> dict[str, Any]:
        secret = vault.find(self._records, parameters["SecretId"])
        self._change(secret, deleted_at=0.0)
        return {"ARN": secret.arn, "Name": secret.name}

    async def _rotate(self, parameters: Parameters) -> dict[str, Any]:
        """RotateSecret: set the schedule, and rotate now unless told not to."""
        _check_true(parameters)
        secret = self._managed(parameters)
        rules, immediately = (
            parameters.get("RotationRules"),
            parameters.get("RotateImmediately", True),
        )
        if rules or not immediately or secret.rotation_enabled is False:
            self._rotation.enable(secret, rules)
        answer = {"ARN": secret.arn, "Name": secret.name}
        if not immediately:
            return answer
        version = await self._rotation.rotate(secret.name, parameters.get("ClientRequestToken"))
        return {**answer, "VersionId": version}

    async def _cancel_rotation(self, parameters: Parameters) -> dict[str, Any]:
        secret = self._living(parameters)
        self._change(secret, rotation_enabled=False)
        return {"ARN": secret.arn, "Name": secret.name}

    def _managed(self, parameters: Parameters) -> Secret:
        secret = self._living(parameters)
        if not secret.cluster:
            raise AwsError(
                "InvalidRequestException",
                "No Lambda rotation function ARN is associated with this secret. Boreal rotates "
                "the secrets of master users only.",
            )
        return secret

    async def _tag(self, parameters: Parameters) -> dict[str, Any]:
        secret = self._living(parameters)
        new = {tag["Key"]: tag.get("Value", "") for tag in parameters["Tags"]}
        self._change(secret, tags={**secret.tags, **new})
        return {}

    async def _untag(self, parameters: Parameters) -> dict[str, Any]:
        secret = self._living(parameters)
        gone = parameters["TagKeys"]
        self._change(
            secret, tags={key: each for key, each in secret.tags.items() if key not in gone}
        )
        return {}

    async def _policy(self, parameters: Parameters) -> dict[str, Any]:
        """GetResourcePolicy: there are none."""
        secret = vault.find(self._records, parameters["SecretId"])
        return {"ARN": secret.arn, "Name": secret.name}

    async def _random_password(self, parameters: Parameters) -> dict[str, Any]:
        kinds = {
            "ExcludeLowercase": string.ascii_lowercase,
            "ExcludeUppercase": string.ascii_uppercase,
            "ExcludeNumbers": string.digits,
            "ExcludePunctuation": string.punctuation,
        }
        left = set(parameters.get("ExcludeCharacters", ""))
        sets = [
            "".join(sorted(set(characters) - left))
            for flag, characters in kinds.items()
            if not parameters.get(flag)
        ]
        sets = [each for each in sets if each]
        all_of_them = "".join(sets) + (" " if parameters.get("IncludeSpace") else "")
        length = parameters.get("PasswordLength", 32)
        each_kind = parameters.get("RequireEachIncludedType", True)
        if not all_of_them or (each_kind and length < len(sets)):
            raise AwsError("InvalidParameterException", "No password can be like that.")
        letters = [secrets.choice(each) for each in sets] if each_kind else []
        letters += [secrets.choice(all_of_them) for _ in range(length - len(letters))]
        secrets.SystemRandom().shuffle(letters)
        return {"RandomPassword": "".join(letters)}


def _paged(found: list[_T], parameters: Parameters, most: int) -> tuple[list[_T], dict[str, str]]:
    """One page, and the token for the next. The service model keeps MaxResults above 0."""
    token = parameters.get("NextToken", "0") or "0"
    if not token.isdecimal():
        raise AwsError("InvalidNextTokenException", "The NextToken value is invalid.")
    end = int(token) + parameters.get("MaxResults", most)
    return found[int(token) : end], {"NextToken": str(end)} if end < len(found) else {}


def _value(secret: Secret, parameters: Parameters) -> dict[str, Any]:
    """Of the version that is asked for. AwsError if there is none."""
    stage = parameters.get("VersionStage", CURRENT)
    version = parameters.get("VersionId") or vault.current(secret, stage)
    if version is None or version not in secret.versions:
        sought = "VersionId" if "VersionId" in parameters else "staging label"
        raise AwsError(
            "ResourceNotFoundException",
            "Secrets Manager can't find the specified secret value for "
            f"{sought}: {parameters.get('VersionId', stage)}",
        )
    found = secret.versions[version]
    if "VersionStage" in parameters and stage not in found["stages"]:
        raise AwsError(
            "InvalidRequestException",
            "You provided a VersionStage that is not associated to the provided VersionId.",
        )
    key = "SecretBinary" if found["binary"] else "SecretString"
    return {
        "ARN": secret.arn,
        "Name": secret.name,
        "VersionId": version,
        key: bytes.fromhex(found["value"]) if found["binary"] else found["value"],
        "VersionStages": found["stages"],
        "CreatedDate": at(found["created_at"]),
    }


def _stages(secret: Secret) -> dict[str, list[str]]:
    """Of the versions that have any."""
    return {name: each["stages"] for name, each in secret.versions.items() if each["stages"]}


def _check_free(secret: Secret) -> None:
    """AwsError if it is a cluster's."""
    if secret.cluster:
        raise AwsError(
            "InvalidRequestException",
            f"The secret belongs to DB cluster {secret.cluster}; RotateSecret, or "
            "ModifyDBCluster, gives it another value.",
        )


def _check_true(parameters: Parameters) -> None:
    for name, why in _UNTRUE.items():
        if parameters.get(name):
            raise AwsError("InvalidParameterException", f"Leave {name} out: {why}")
