"""The service `redshift-serverless`: namespaces and workgroups, which are ready on creation."""

from __future__ import annotations

import asyncio
import re
import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final, NoReturn

from aws_api import paging, tags
from aws_api.names import ACCOUNT
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.redshift import model, options
from aws_api.redshift.model import Namespace, NamespaceDeletion, Workgroup
from aws_api.redshift.options import invalid
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError
from boreal.observability import logs

MAX_NAMESPACES: Final = 25
"""The most namespaces that can exist, which is AWS's quota."""
_CONFLICT: Final = "ConflictException"
_DATABASE: Final = re.compile(r"[a-z_][a-z0-9_]{0,63}")
_RESERVED_DATABASES: Final = ("main", "memory", "system", "temp", "template0", "template1")
_PAGE_SIZE: Final = 100
_RETRY_S: Final = 5.0

_log = logs.Log()


class RedshiftServerless:
    """The handler of Redshift Serverless's calls.

    A call changes only records; `purge` deletes the data of deleted namespaces.
    """

    def __init__(self, context: RdsContext) -> None:
        self._context, self._records = context, context.records
        self._deleted = asyncio.Event()
        self.calls: Mapping[str, Callable[[Parameters], Result]] = {
            "CreateNamespace": self._create_namespace,
            "GetNamespace": lambda given: {"namespace": self._shown(self._namespace(given))},
            "UpdateNamespace": self._update_namespace,
            "ListNamespaces": lambda given: self._page(
                "namespaces", self._records.every(Namespace), given
            ),
            "CreateWorkgroup": self._create_workgroup,
            "GetWorkgroup": lambda given: {"workgroup": self._shown(self._workgroup(given))},
            "UpdateWorkgroup": self._update_workgroup,
            "ListWorkgroups": self._list_workgroups,
            "DeleteWorkgroup": self._delete_workgroup,
            "TagResource": self._change_tags,
            "UntagResource": self._change_tags,
            "ListTagsForResource": self._list_tags,
        }

    async def __call__(
        self, operation: str, parameters: dict[str, Any], caller: object
    ) -> Mapping[str, Any]:
        """Handle a call. Raises AwsError."""
        if operation == "DeleteNamespace":
            return await self._delete_namespace(parameters)
        if operation not in self.calls:
            raise invalid(
                f"Boreal has no {operation}. It has namespaces and workgroups, without endpoints "
                "or snapshots. Run SQL with the Data API, redshift-data."
            )
        return self.calls[operation](parameters)

    # --- namespaces ------------------------------------------------------------------------------

    def _namespace(self, parameters: Parameters) -> Namespace:
        return model.get_namespace(self._records, parameters["namespaceName"])

    def _create_namespace(self, parameters: Parameters) -> Result:
        """Handle CreateNamespace. `adminUserPassword` is not kept: no login could use it."""
        handled = ("namespaceName", "dbName", "adminUserPassword", "tags")
        namespace = Namespace(
            name=parameters["namespaceName"],
            id=str(uuid.uuid4()),
            created_at=self._context.clock(),
            database=parameters.get("dbName") or model.DEFAULT_DATABASE,
            options=options.accept(parameters, options.NAMESPACE, handled),
            tags=_with_tags({}, parameters),
        )
        if not _DATABASE.fullmatch(namespace.database) or namespace.database in _RESERVED_DATABASES:
            raise invalid(
                "dbName has 1 to 64 small letters, digits and underscores, does not begin with a "
                f"digit, and is none of {', '.join(_RESERVED_DATABASES)}."
            )
        if self._records.get(Namespace, namespace.name):
            raise AwsError(_CONFLICT, f"Namespace {namespace.name} already exists.")
        if self._records.count(Namespace) >= MAX_NAMESPACES:
            raise invalid(f"There can be {MAX_NAMESPACES} namespaces at the most.")
        self._records.put(namespace)
        return {"namespace": self._shown(namespace)}

    def _update_namespace(self, parameters: Parameters) -> Result:
        namespace = self._namespace(parameters)
        given = options.accept(
            parameters, options.NAMESPACE, ("namespaceName", "adminUserPassword")
        )
        namespace = replace(namespace, options={**namespace.options, **given})
        self._records.put(namespace)
        return {"namespace": self._shown(namespace)}

    async def _delete_namespace(self, parameters: Parameters) -> Result:
        options.accept(parameters, (), ("namespaceName",))
        async with self._context.naming_lock:  # CreateIntegration holds it, too
            try:  # never from a cached listing: that may lack an integration
                inventory = self._context.view(await self._context.control.catalog.listing())
            except BorealError as error:
                message = f"The control plane does not answer: {error.message}"
                raise AwsError("InternalServerException", message, status=503) from error
            namespace = self._namespace(parameters)
            specs = (each.spec for each in inventory.integrations.values())
            users = [f"the integration {x.name}" for x in specs if x.namespace == namespace.id]
            users += (f"the workgroup {x.name}" for x in self._workgroups_of(namespace))
            if users:
                message = f"Namespace {namespace.name} is in use. First delete {', '.join(users)}."
                raise AwsError(_CONFLICT, message)
            with self._records.transaction():
                self._records.drop(namespace)
                self._records.put(NamespaceDeletion(name=namespace.id))
        self._deleted.set()
        return {"namespace": {**self._shown(namespace), "status": "DELETING"}}

    async def run(self) -> NoReturn:
        """Call `purge` after each deletion of a namespace, retrying until the warehouse answers."""
        failure = ""
        while True:
            self._deleted.clear()
            try:
                await self.purge()
            except BorealError as error:
                if error.code != failure:
                    _log.warning("a deleted namespace still has its data", why=error.message)
                failure = error.code
                await asyncio.sleep(_RETRY_S)
            else:
                failure = ""
                await self._deleted.wait()

    async def purge(self) -> None:
        """Have the warehouse delete the data of the deleted namespaces. Raises BorealError."""
        for each in self._records.every(NamespaceDeletion):
            if self._context.warehouse.exists:
                await self._context.warehouse.drop_namespace(each.name)
            self._records.drop(each)

    # --- workgroups ------------------------------------------------------------------------------

    def _workgroup(self, parameters: Parameters) -> Workgroup:
        return model.get_workgroup(self._records, self._context.region, parameters["workgroupName"])

    def _workgroups_of(self, namespace: Namespace) -> list[Workgroup]:
        return [each for each in self._records.every(Workgroup) if each.namespace == namespace.name]

    def _create_workgroup(self, parameters: Parameters) -> Result:
        namespace, name = self._namespace(parameters), parameters["workgroupName"]
        if self._records.get(Workgroup, name):
            raise AwsError(_CONFLICT, f"Workgroup {name} already exists.")
        for each in self._workgroups_of(namespace):
            message = f"Namespace {namespace.name} has the workgroup {each.name}, and can have one."
            raise AwsError(_CONFLICT, message)
        workgroup = Workgroup(
            name=name,
            id=str(uuid.uuid4()),
            created_at=self._context.clock(),
            namespace=namespace.name,
            tags=_with_tags({}, parameters),
        )
        return self._save_workgroup(workgroup, parameters)

    def _update_workgroup(self, parameters: Parameters) -> Result:
        return self._save_workgroup(self._workgroup(parameters), parameters)

    def _save_workgroup(self, workgroup: Workgroup, parameters: Parameters) -> Result:
        handled = ("workgroupName", "namespaceName", "configParameters", "tags")
        given = options.accept(parameters, options.WORKGROUP, handled)
        config = options.config_parameters(parameters.get("configParameters", ()))
        merged = {**workgroup.options, **given}
        workgroup = replace(
            workgroup,
            options={name: each for name, each in merged.items() if each != -1},  # "no limit"
            parameters={**workgroup.parameters, **config},
        )
        self._records.put(workgroup)
        return {"workgroup": self._shown(workgroup)}

    def _list_workgroups(self, parameters: Parameters) -> Result:
        is_own = parameters.get("ownerAccount", ACCOUNT) == ACCOUNT
        return self._page("workgroups", self._records.every(Workgroup) * is_own, parameters)

    def _delete_workgroup(self, parameters: Parameters) -> Result:
        workgroup = self._workgroup(parameters)
        self._records.drop(workgroup)
        return {"workgroup": {**self._shown(workgroup), "status": "DELETING"}}

    # --- both ------------------------------------------------------------------------------------

    def _tagged(self, parameters: Parameters) -> Namespace | Workgroup:
        arn = parameters["resourceArn"]
        if found := model.with_arn(self._records, self._context.region, arn):
            return found
        raise AwsError(model.NOT_FOUND, f"There is no namespace or workgroup with the ARN {arn}.")

    def _change_tags(self, parameters: Parameters) -> Result:
        found = self._tagged(parameters)
        kept = tags.removed(found.tags, parameters.get("tagKeys", ()))
        self._records.put(replace(found, tags=_with_tags(kept, parameters)))
        return {}

    def _list_tags(self, parameters: Parameters) -> Result:
        pairs = sorted(self._tagged(parameters).tags.items())
        return {"tags": [{"key": key, "value": value} for key, value in pairs]}

    def _page(
        self, key: str, found: Sequence[Namespace | Workgroup], parameters: Parameters
    ) -> Result:
        most = parameters.get("maxResults", _PAGE_SIZE)
        page, token = paging.page(
            found,
            lambda each: (each.name,),
            parameters.get("nextToken"),
            most,
            "ValidationException",
        )
        return {key: [self._shown(each) for each in page], "nextToken": token}

    def _shown(self, resource: Namespace | Workgroup) -> Result:
        kind = "namespace" if isinstance(resource, Namespace) else "workgroup"
        common = {
            f"{kind}Name": resource.name,
            f"{kind}Id": resource.id,
            f"{kind}Arn": model.arn_of(self._context.region, resource),
            "status": "AVAILABLE",
            "creationDate": datetime.fromtimestamp(resource.created_at, UTC),
            **resource.options,
        }
        if isinstance(resource, Namespace):
            return {"dbName": resource.database, "iamRoles": [], "logExports": [], **common}
        return {
            "namespaceName": resource.namespace,
            "publiclyAccessible": False,
            "enhancedVpcRouting": False,
            "configParameters": [
                {"parameterKey": key, "parameterValue": value}
                for key, value in sorted(resource.parameters.items())
            ],
            **common,
        }


def _with_tags(before: Mapping[str, str], parameters: Parameters) -> dict[str, str]:
    given = ({"Key": each["key"], "Value": each["value"]} for each in parameters.get("tags", ()))
    return tags.added(before, given, "TooManyTagsException")
