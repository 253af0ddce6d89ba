"""Handlers of the Secrets Manager API."""

from __future__ import annotations

import asyncio
import secrets
import string
import uuid
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from typing import Any, Final

from aws_api import paging, tags
from aws_api.rds import master_user
from aws_api.rds.context import Parameters, RdsContext
from aws_api.rds.describe import at
from aws_api.records import Secret
from aws_api.secrets import filters, store
from aws_api.secrets.rotation import Rotation
from aws_api.secrets.store import CURRENT
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError
from boreal.system.credential_faults import CredentialEvent

_ROTATION_CHECK_S: Final = 10
_RECOVERY_DAYS: Final = 30
_RECOVERY_RANGE: Final = range(7, 31)
_BATCH: Final = 20
_PAGE_SIZE: Final = 100
_UNSUPPORTED: Final = {
    "KmsKeyId": "Boreal has no keys of KMS: secrets are in a file that only its owner may read.",
    "AddReplicaRegions": "there are no other regions.",
    "CrossAccountPrimaryARN": "there are no other accounts.",
    "Type": "there are no external secrets.",
    "RotationLambdaARN": "there is no Lambda. Boreal itself rotates the secrets of master users.",
    "ExternalSecretRotationMetadata": "there are no external secrets.",
    "ExternalSecretRotationRoleArn": "there are no external secrets.",
}
"""Parameters that are refused rather than ignored, with the reason."""


class SecretsManager:
    """The handler of Secrets Manager. Rotating a master user's secret changes the real password."""

    def __init__(self, context: RdsContext) -> None:
        self._context = context
        self._records = context.records
        self._rotation = Rotation(context)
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
        """Handle a call. Raises AwsError."""
        self._purge_deleted()
        call = self._calls.get(operation)
        if call is None:
            raise AwsError("InvalidRequestException", f"Boreal has no {operation}.")
        return await call(parameters)

    async def rotate_on_schedule(self) -> None:
        """Run the rotation schedules until cancelled."""
        while True:
            await self._rotation.rotate_due()
            await asyncio.sleep(_ROTATION_CHECK_S)

    def _purge_deleted(self) -> None:
        now = self._context.clock()
        for each in self._records.every(Secret):
            if each.deleted_at and each.deleted_at <= now:
                self._records.drop(each)

    def _undeleted(self, parameters: Parameters) -> Secret:
        secret = store.find(self._records, parameters["SecretId"])
        if secret.deleted_at:
            raise AwsError(
                "InvalidRequestException",
                "You can't perform this operation on the secret because it was marked for "
                "deletion.",
            )
        return secret

    def _unmanaged(self, parameters: Parameters) -> Secret:
        """Find a secret that RDS does not manage."""
        secret = self._undeleted(parameters)
        _check_unmanaged(secret)
        return secret

    # --- reading ---------------------------------------------------------------------------------

    async def _get_value(self, parameters: Parameters) -> dict[str, Any]:
        context = self._context
        owner = master_user.owner_of(context, context.watched, self._undeleted(parameters))
        if owner and not master_user.is_pending(context, owner):
            await master_user.reconcile(context, owner)  # it may have been backtracked just now
        if owner and (faults := context.deployment.credential_faults(owner.spec.name)):
            faults.record(CredentialEvent.SECRET_READ)
        return _value(self._undeleted(parameters), parameters)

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

    def _summary(self, secret: Secret) -> dict[str, Any]:
        shown: dict[str, Any] = {
            "ARN": secret.arn,
            "Name": secret.name,
            "CreatedDate": at(secret.created_at),
            "LastChangedDate": at(secret.changed_at),
        }
        if secret.description:
            shown["Description"] = secret.description
        if secret.tags:
            shown["Tags"] = tags.listed(secret.tags)
        if secret.cluster:
            shown |= {"OwningService": "rds", **self._rotation.describe(secret)}
        if secret.kms_key:
            shown["KmsKeyId"] = store.key_arn(self._context.region, secret.kms_key)
        if secret.deleted_at:
            shown["DeletedDate"] = at(secret.deleted_at)
        return shown

    async def _describe(self, parameters: Parameters) -> dict[str, Any]:
        secret = store.find(self._records, parameters["SecretId"])
        stages = _stages(secret)
        return {**self._summary(secret), **({"VersionIdsToStages": stages} if stages else {})}

    def _page(self, parameters: Parameters, most: int) -> tuple[list[Secret], dict[str, str]]:
        """Return one page of the matching secrets, and the token for the next page."""
        deleted = parameters.get("IncludePlannedDeletion", False)
        there = [each for each in self._records.every(Secret) if deleted or not each.deleted_at]
        found = filters.select(there, self._context.region, parameters)
        return _paged(found, filters.sort_key(parameters), parameters, most)

    async def _list(self, parameters: Parameters) -> dict[str, Any]:
        found, more = self._page(parameters, _PAGE_SIZE)
        shown = []
        for each in found:
            stages = _stages(each)
            staged = {"SecretVersionsToStages": stages} if stages else {}
            shown.append({**self._summary(each), **staged})
        return {"SecretList": shown, **more}

    async def _versions(self, parameters: Parameters) -> dict[str, Any]:
        secret = store.find(self._records, parameters["SecretId"])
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
        page, more = _paged(versions, paging.by("CreatedDate", "VersionId"), parameters, _PAGE_SIZE)
        return {"ARN": secret.arn, "Name": secret.name, "Versions": page, **more}

    # --- writing ---------------------------------------------------------------------------------

    async def _create(self, parameters: Parameters) -> dict[str, Any]:
        _check_supported(parameters)
        name = parameters["Name"]
        known = self._records.get(Secret, name)
        if (
            known
            and not known.deleted_at
            and parameters.get("ClientRequestToken") in known.versions
        ):
            return self._save(known, parameters)  # an idempotent retry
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
        made = store.new(
            self._context.region,
            name,
            self._context.clock(),
            description=parameters.get("Description", ""),
            tags=tags.added({}, parameters.get("Tags", ()), "InvalidParameterException"),
        )
        return self._save(made, parameters)

    def _change(self, secret: Secret, **changes: Any) -> None:
        self._records.put(replace(secret, changed_at=self._context.clock(), **changes))

    def _save(self, secret: Secret, parameters: Parameters) -> dict[str, Any]:
        """Store the secret, with a new version if the call has a value."""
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
        secret = store.with_value(
            secret,
            value,
            self._context.clock(),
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
        answer = self._save(self._unmanaged(parameters), parameters)
        kept = store.find(self._records, answer["ARN"]).versions[answer["VersionId"]]
        return {**answer, "VersionStages": kept["stages"]}

    async def _update(self, parameters: Parameters) -> dict[str, Any]:
        _check_supported(parameters)
        secret = self._unmanaged(parameters)
        described = replace(secret, description=parameters.get("Description", secret.description))
        return self._save(described, parameters)

    async def _move_stage(self, parameters: Parameters) -> dict[str, Any]:
        """Handle UpdateSecretVersionStage: move a staging label, as a user's own rotation does
        last.
        """
        secret = self._unmanaged(parameters)
        moved = store.with_stage(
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
        with suppress(AwsError, BorealError):  # then it is unknown, or stays managed
            await master_user.release_orphan(self._context, parameters["SecretId"])
        now = self._context.clock()
        if forced:
            return {**self._purge(parameters["SecretId"]), "DeletionDate": at(now)}
        secret = self._unmanaged(parameters)
        gone_at = now + timedelta(days=days).total_seconds()
        self._change(secret, deleted_at=gone_at)
        return {"ARN": secret.arn, "Name": secret.name, "DeletionDate": at(gone_at)}

    def _purge(self, given: str) -> dict[str, Any]:
        """Delete a secret at once. It may be scheduled for deletion, or gone already."""
        try:
            secret = store.find(self._records, given)
        except AwsError:
            return {"ARN" if given.startswith("arn:") else "Name": given}
        _check_unmanaged(secret)
        self._records.drop(secret)
        return {"ARN": secret.arn, "Name": secret.name}

    async def _restore(self, parameters: Parameters) -> dict[str, Any]:
        secret = store.find(self._records, parameters["SecretId"])
        self._change(secret, deleted_at=0.0)
        return {"ARN": secret.arn, "Name": secret.name}

    async def _rotate(self, parameters: Parameters) -> dict[str, Any]:
        """Handle RotateSecret: set the schedule, and rotate now unless RotateImmediately is
        false.
        """
        _check_supported(parameters)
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
        secret = self._undeleted(parameters)
        self._change(secret, rotation_enabled=False)
        return {"ARN": secret.arn, "Name": secret.name}

    def _managed(self, parameters: Parameters) -> Secret:
        secret = self._undeleted(parameters)
        if not secret.cluster:
            raise AwsError(
                "InvalidRequestException",
                "No Lambda rotation function ARN is associated with this secret. Boreal rotates "
                "the secrets of master users only.",
            )
        return secret

    async def _tag(self, parameters: Parameters) -> dict[str, Any]:
        secret = self._undeleted(parameters)
        merged = tags.added(secret.tags, parameters["Tags"], "InvalidParameterException")
        self._change(secret, tags=merged)
        return {}

    async def _untag(self, parameters: Parameters) -> dict[str, Any]:
        secret = self._undeleted(parameters)
        self._change(secret, tags=tags.removed(secret.tags, parameters["TagKeys"]))
        return {}

    async def _policy(self, parameters: Parameters) -> dict[str, Any]:
        """Handle GetResourcePolicy. The answer never has a policy, since Boreal stores none."""
        secret = store.find(self._records, parameters["SecretId"])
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


def _paged[T](
    found: list[T], key: Callable[[T], paging.Key], parameters: Parameters, most: int
) -> tuple[list[T], dict[str, str]]:
    """Cut one page from a list, with the next page's token. The model keeps MaxResults above 0."""
    shown, token = paging.page(
        found,
        key,
        parameters.get("NextToken"),
        parameters.get("MaxResults", most),
        "InvalidNextTokenException",
        descending=parameters.get("SortOrder") == "desc",
    )
    return shown, {"NextToken": token} if token else {}


def _value(secret: Secret, parameters: Parameters) -> dict[str, Any]:
    """Return the requested version's value. Raises AwsError if there is none."""
    stage = parameters.get("VersionStage", CURRENT)
    version = parameters.get("VersionId") or store.current(secret, stage)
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
    """Staging labels by version, for the versions that have any."""
    return {name: each["stages"] for name, each in secret.versions.items() if each["stages"]}


def _check_unmanaged(secret: Secret) -> None:
    """Raise AwsError if RDS manages the secret."""
    if secret.cluster:
        raise AwsError(
            "InvalidRequestException",
            f"The secret belongs to DB cluster {secret.cluster}; RotateSecret, or "
            "ModifyDBCluster, gives it another value.",
        )


def _check_supported(parameters: Parameters) -> None:
    for name, why in _UNSUPPORTED.items():
        if parameters.get(name):
            raise AwsError("InvalidParameterException", f"Leave {name} out: {why}")
