"""Users, groups and roles: their creation, changes, memberships and deletion."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from aws_api.iam import policy, views
from aws_api.iam.directory import (
    Directory,
    Parameters,
    Result,
    check_quota,
    delete_conflict,
    no_such_entity,
)
from aws_api.iam.entities import IamAccessKey, IamGroup, IamRole, IamUser, Identity

_TRUST_QUOTA: Final = 2048
_GROUPS_PER_USER: Final = 10
_DEFAULT_MAX_SESSION_S: Final = 3600


def create(kind: type[Identity], directory: Directory, parameters: Parameters) -> Result:
    """Handle CreateUser or CreateGroup, depending on `kind`."""
    return {kind.KIND: views.details(directory.create(kind, parameters))}


def get(kind: type[Identity], directory: Directory, parameters: Parameters) -> Result:
    """Handle GetUser or GetRole, depending on `kind`."""
    return {kind.KIND: views.details(directory.named(kind, parameters))}


def list_all(kind: type[Identity], directory: Directory, parameters: Parameters) -> Result:
    """Handle ListUsers, ListGroups or ListRoles, depending on `kind`."""
    found = views.under_prefix(directory.records.every(kind), parameters)
    return {f"{kind.KIND}s": [views.summary(each) for each in found]}


def delete(kind: type[Identity], directory: Directory, parameters: Parameters) -> Result:
    """Handle DeleteUser, DeleteGroup or DeleteRole. Deleting a role ends its sessions."""
    found = directory.named(kind, parameters)
    obstacles = {"detach all policies": found.attached, "delete policies": found.inline}
    if isinstance(found, IamUser):
        obstacles |= {"delete access keys": found.keys, "remove users from group": found.groups}
    if isinstance(found, IamGroup):
        obstacles["remove users from group"] = [each.name for each in _members(directory, found)]
    for remedy, left in obstacles.items():
        if left:
            raise delete_conflict(f"Cannot delete entity, must {remedy} first.")
    directory.records.drop(found)
    return {}


def list_nothing(
    kind: type[Identity], member: str, directory: Directory, parameters: Parameters
) -> Result:
    """Answer a List call for something that Boreal does not have with an empty list `member`.

    Terraform makes such calls before it deletes an identity.
    """
    if f"{kind.KIND}Name" in parameters:
        directory.named(kind, parameters)
    return {member: []}


def no_login_profile(directory: Directory, parameters: Parameters) -> Result:
    """Answer GetLoginProfile or DeleteLoginProfile with NoSuchEntity: no user has a profile."""
    user = directory.named(IamUser, parameters)
    raise no_such_entity(f"Login Profile for User {user.display_name} cannot be found.")


# --- users and groups ----------------------------------------------------------------------------


def update_user(directory: Directory, parameters: Parameters) -> Result:
    """Handle UpdateUser: change a user's name or path. The user keeps their access keys."""
    records = directory.records
    with records.transaction():
        _, user = _move(IamUser, directory, parameters)
        for key in filter(None, (records.get(IamAccessKey, each) for each in user.keys)):
            records.put(replace(key, user=user.name))
    return {}


def update_group(directory: Directory, parameters: Parameters) -> Result:
    """Handle UpdateGroup: change a group's name or path. The group keeps its members."""
    with directory.records.transaction():
        old, new = _move(IamGroup, directory, parameters)
        for user in _members(directory, old):
            groups = [new.name if each == old.name else each for each in user.groups]
            directory.records.put(replace(user, groups=groups))
    return {}


def _move[I: (IamUser, IamGroup)](
    kind: type[I], directory: Directory, parameters: Parameters
) -> tuple[I, I]:
    """Store a user or group under its new name and path. Return the old and the new record."""
    old = directory.named(kind, parameters)
    name = parameters.get(f"New{kind.KIND}Name", old.display_name)
    directory.records.drop(old)
    directory.check_free(kind, name)
    path = parameters.get("NewPath", old.path)
    new = replace(old, name=name.lower(), display_name=name, path=path)
    directory.records.put(new)
    return old, new


def get_group(directory: Directory, parameters: Parameters) -> Result:
    """Handle GetGroup: describe a group and its members."""
    group = directory.named(IamGroup, parameters)
    users = [views.summary(each) for each in _members(directory, group)]
    return {"Group": views.summary(group), "Users": users}


def add_to_group(directory: Directory, parameters: Parameters) -> Result:
    """Handle AddUserToGroup, within the quota of groups for each user."""
    group, user = directory.named(IamGroup, parameters), directory.named(IamUser, parameters)
    groups = sorted({*user.groups, group.name})
    check_quota("GroupsPerUser", len(groups), _GROUPS_PER_USER)
    directory.records.put(replace(user, groups=groups))
    return {}


def remove_from_group(directory: Directory, parameters: Parameters) -> Result:
    """Handle RemoveUserFromGroup, which also succeeds for a user who is not in the group."""
    group, user = directory.named(IamGroup, parameters), directory.named(IamUser, parameters)
    directory.records.put(replace(user, groups=sorted({*user.groups} - {group.name})))
    return {}


def list_groups_of(directory: Directory, parameters: Parameters) -> Result:
    """Handle ListGroupsForUser: list the groups that a user is in."""
    groups = groups_of(directory, directory.named(IamUser, parameters))
    return {"Groups": [views.summary(each) for each in groups]}


def groups_of(directory: Directory, user: IamUser) -> list[IamGroup]:
    """The groups that a user is in."""
    return [directory.named(IamGroup, {"GroupName": each}) for each in user.groups]


def _members(directory: Directory, group: IamGroup) -> list[IamUser]:
    return [each for each in directory.records.every(IamUser) if group.name in each.groups]


# --- roles ---------------------------------------------------------------------------------------


def create_role(directory: Directory, parameters: Parameters) -> Result:
    """Handle CreateRole: validate the trust policy, and store the new role."""
    trust = parameters["AssumeRolePolicyDocument"]
    role = directory.create(
        IamRole,
        parameters,
        trust=trust,
        trusted_ids=_trusted_ids(directory, trust),
        max_session_s=parameters.get("MaxSessionDuration", _DEFAULT_MAX_SESSION_S),
    )
    return {"Role": views.details(role)}


def update_role(directory: Directory, parameters: Parameters) -> Result:
    """Handle UpdateRole: change a role's description or maximum session duration."""
    role = directory.named(IamRole, parameters)
    description = parameters.get("Description", role.description)
    max_session_s = parameters.get("MaxSessionDuration", role.max_session_s)
    directory.records.put(replace(role, description=description, max_session_s=max_session_s))
    return {}


def update_description(directory: Directory, parameters: Parameters) -> Result:
    """Handle UpdateRoleDescription: change a role's description, and return the role."""
    update_role(directory, parameters)
    return get(IamRole, directory, parameters)


def update_trust(directory: Directory, parameters: Parameters) -> Result:
    """Handle UpdateAssumeRolePolicy: replace a role's trust policy."""
    role, trust = directory.named(IamRole, parameters), parameters["PolicyDocument"]
    directory.records.put(replace(role, trust=trust, trusted_ids=_trusted_ids(directory, trust)))
    return {}


def _trusted_ids(directory: Directory, trust: str) -> dict[str, str]:
    """Validate a trust policy, and return the ids of the users and roles that it names, by ARN."""
    check_quota("ACLSizePerRole", policy.size_of(trust), _TRUST_QUOTA)
    ids = {}
    for arn in policy.named_identities(policy.parse_trust(trust)):
        found = directory.by_arn(IamUser, arn) or directory.by_arn(IamRole, arn)
        if found is None:
            raise policy.malformed(f"Invalid principal in policy: {arn!r} does not exist.")
        ids[arn] = found.id
    return ids


def is_trusted_service(
    directory: Directory, role_arn: str, service: str, source: str | None
) -> bool:
    """Whether the role exists, and a service such as monitoring.rds.amazonaws.com may assume it."""
    role = directory.by_arn(IamRole, role_arn)
    trust = policy.parse_trust(role.trust) if role else ()
    if source is None:  # not known yet
        trust, source = policy.with_any_source_arn(trust), policy.ROOT_ARN
    decision = policy.decide(trust, "sts:AssumeRole", service, policy.ANYONE, sources=[source])
    return decision is policy.Decision.ALLOWED
