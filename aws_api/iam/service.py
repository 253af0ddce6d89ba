"""The service `iam`: dispatch, refused parameters and pagination."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from aws_api import paging
from aws_api.iam import (
    access_keys,
    builtin,
    identities,
    managed_policies,
    permissions,
    principals,
    simulation,
    tagging,
)
from aws_api.iam.directory import Directory, Parameters, Result
from aws_api.iam.entities import IDENTITIES, IamGroup, IamPolicy, IamRole, IamUser
from aws_api.iam.principals import Principal
from aws_api.wire.errors import AwsError
from aws_api.wire.model import service
from aws_api.wire.signature import Caller

_OF_IDENTITIES: Final = {
    "List{}s": identities.list_all,
    "Delete{}": identities.delete,
    "Put{}Policy": permissions.put_inline,
    "Get{}Policy": permissions.get_inline,
    "List{}Policies": permissions.list_inline,
    "Delete{}Policy": permissions.delete_inline,
    "Attach{}Policy": permissions.attach,
    "Detach{}Policy": permissions.detach,
    "ListAttached{}Policies": permissions.list_attached,
}
_OF_TAGGED: Final = {
    "Tag{}": tagging.add,
    "Untag{}": tagging.remove,
    "List{}Tags": tagging.list_all,
}
_EMPTY_LISTS: Final = {
    "ListInstanceProfilesForRole": (IamRole, "InstanceProfiles"),
    "ListMFADevices": (IamUser, "MFADevices"),
    "ListVirtualMFADevices": (IamUser, "VirtualMFADevices"),
    "ListSSHPublicKeys": (IamUser, "SSHPublicKeys"),
    "ListSigningCertificates": (IamUser, "Certificates"),
    "ListServiceSpecificCredentials": (IamUser, "ServiceSpecificCredentials"),
}

HANDLERS: Final[Mapping[str, Callable[[Directory, Parameters], Result]]] = {
    **{
        name.format(kind.KIND): partial(handler, kind)
        for name, handler in _OF_IDENTITIES.items()
        for kind in IDENTITIES
    },
    **{
        name.format(kind.KIND): partial(handler, kind)
        for name, handler in _OF_TAGGED.items()
        for kind in (IamUser, IamRole, IamPolicy)
    },
    **{name: partial(identities.list_nothing, *what) for name, what in _EMPTY_LISTS.items()},
    "CreateUser": partial(identities.create, IamUser),
    "GetUser": partial(identities.get, IamUser),
    "UpdateUser": identities.update_user,
    "GetLoginProfile": identities.no_login_profile,
    "DeleteLoginProfile": identities.no_login_profile,
    "CreateAccessKey": access_keys.create,
    "ListAccessKeys": access_keys.list_all,
    "UpdateAccessKey": access_keys.update,
    "DeleteAccessKey": access_keys.delete,
    "CreateGroup": partial(identities.create, IamGroup),
    "GetGroup": identities.get_group,
    "UpdateGroup": identities.update_group,
    "AddUserToGroup": identities.add_to_group,
    "RemoveUserFromGroup": identities.remove_from_group,
    "ListGroupsForUser": identities.list_groups_of,
    "CreateRole": identities.create_role,
    "GetRole": partial(identities.get, IamRole),
    "UpdateRole": identities.update_role,
    "UpdateRoleDescription": identities.update_description,
    "UpdateAssumeRolePolicy": identities.update_trust,
    "CreatePolicy": managed_policies.create,
    "GetPolicy": managed_policies.get,
    "ListPolicies": managed_policies.list_all,
    "ListEntitiesForPolicy": managed_policies.list_entities,
    "DeletePolicy": managed_policies.delete,
    "CreatePolicyVersion": managed_policies.create_version,
    "GetPolicyVersion": managed_policies.get_version,
    "ListPolicyVersions": managed_policies.list_versions,
    "SetDefaultPolicyVersion": managed_policies.set_default_version,
    "DeletePolicyVersion": managed_policies.delete_version,
    "SimulatePrincipalPolicy": simulation.of_principal,
    "SimulateCustomPolicy": simulation.of_documents,
}
"""The handler of each supported IAM operation, by name. Any other operation is refused."""

_UNSUPPORTED: Final = {
    "PermissionsBoundary": "permissions boundaries",
    "PermissionsBoundaryPolicyInputList": "permissions boundaries",
    "OrderedOrganizationPolicyInputList": "organizations",
    "MaxSigninSessionDuration": "sign-in sessions",
    "ResetMaxSigninSessionDuration": "sign-in sessions",
    "ContextEntries": "conditions",
    "ResourcePolicy": "resource-based policies",
    "ResourceOwner": "resource-based policies",
    "CallerArn": "resource-based policies",
    "ResourceHandlingOption": "EC2 scenarios",
    "PolicyExclusionList": "exclusions from a simulation",
}
_OF_THE_CALLER: Final = frozenset(
    {"GetUser", "GetLoginProfile", "DeleteLoginProfile"}
    | {"CreateAccessKey", "ListAccessKeys", "UpdateAccessKey", "DeleteAccessKey"}
)
"""Operations whose `UserName` defaults to the caller's."""
_PAGE_SIZE: Final = 100


async def handle(
    directory: Directory, operation: str, parameters: dict[str, Any], caller: Caller
) -> Mapping[str, Any]:
    """Handle a call. Raises AwsError."""
    handler = HANDLERS.get(operation)
    if handler is None:
        raise AwsError("InvalidAction", f"Boreal has no {operation}.")
    for name, what in _UNSUPPORTED.items():
        if parameters.get(name):
            raise AwsError("InvalidInputException", f"Leave {name} out: Boreal has no {what}.")
    if operation in _OF_THE_CALLER and "UserName" not in parameters:
        principal = principals.of_caller(directory, caller)
        if operation == "GetUser" and principal.identity is None:
            return {"User": {"UserId": principal.user_id, "Arn": principal.arn}}
        parameters = {**parameters, "UserName": _own_name(principal)}
    result = handler(directory, parameters)
    is_paged = "IsTruncated" in _result_members(operation)
    return _page(result, parameters) if is_paged else result


def _own_name(principal: Principal) -> str:
    if not isinstance(principal.identity, IamUser):
        raise AwsError(
            "ValidationError",
            "Must specify userName when calling with non-User credentials. The root user's keys "
            "are those in access-keys.json.",
        )
    return principal.identity.display_name


def _result_members(operation: str) -> Mapping[str, Any]:
    shape = service("iam").model.operation_model(operation).output_shape
    return shape.members if shape else {}


def _page(result: Result, parameters: Parameters) -> Result:
    """Cut one page from a result by MaxItems and Marker, treating all its lists as one."""
    names = [name for name, value in result.items() if isinstance(value, list)]
    shown, marker = paging.page(
        [(name, entry) for name in names for entry in result[name]],
        lambda each: (names.index(each[0]), *_sort_key(*each)),
        parameters.get("Marker"),
        parameters.get("MaxItems", _PAGE_SIZE),
        "InvalidInputException",
    )
    lists = {name: [entry for its, entry in shown if its == name] for name in names}
    return {**result, **lists, "IsTruncated": marker is not None, "Marker": marker}


def _sort_key(name: str, entry: Any) -> paging.Key:
    """The sort key of an entry of the list `name`. It is short: a Marker has 320 characters."""
    match name:
        case "EvaluationResults":
            return paging.as_given(entry)
        case "PolicyNames" | "Tags":
            return (entry["Key"] if name == "Tags" else entry,)
        case "AccessKeyMetadata":
            return paging.by("CreateDate", "AccessKeyId")(entry)
        case "Versions":
            return (-int(entry["VersionId"].removeprefix("v")),)
        case "Policies" | "AttachedPolicies":
            is_builtin = entry.get("Arn", entry.get("PolicyArn")) in builtin.BY_ARN
            return (is_builtin, entry["PolicyName"].lower())
    return ((entry.get("UserName") or entry.get("GroupName") or entry["RoleName"]).lower(),)
