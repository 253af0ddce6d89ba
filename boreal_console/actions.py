"""The actions on clusters, instances and storage nodes, with their commands."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Final

from boreal.client import recovery_target
from boreal.client.recovery_target import RecoveryTarget
from boreal.engines import POSTGRES
from boreal.errors import BadUsage
from boreal.model.identifiers import identifier_of
from boreal.names import ENGINE_TITLES, FIRST, check_name
from boreal.operations import logical_slots
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, EngineBuild, InstanceSpec
from boreal_console.commands import Action, AwsCommand, Command, Field, ManualCommand, boreal
from boreal_console.fleet import STANDALONE, Fleet

_TIME_HINT: Final = "5 mins ago, 14:05, 2026-12-20 14:05:07, or an LSN"
_SIGNALS: Final = {
    "kill": ("Kill", "kill", "Sends SIGKILL, as a crash would."),
    "pause": ("Freeze", "pause", "Sends SIGSTOP, so that it hangs without closing connections."),
    "resume": ("Resume", "unpause", "Sends SIGCONT, so that it goes on."),
    "restart": ("Start", "start", "Starts it. It catches up by itself."),
    "reboot": ("Reboot", "restart", "Restarts the database server, and ends its sessions."),
}
"""The button label, Docker verb and description of each `boreal` verb that signals a process."""


def signal(fleet: Fleet, verb: str, process: str, cluster: str, consequence: str = "") -> Action:
    """Build the action that kills, freezes, resumes or starts an instance or a storage node.

    For a storage node, `cluster` is the first cluster.
    """
    label, _, effect = _SIGNALS[verb]
    command: Command = boreal(fleet.setup, verb, process, cluster=cluster)
    if not fleet.is_local:
        command = _in_containers(fleet.known.runtime, verb, process, cluster)
    return Action(
        label=label,
        title=f"{label} {process}",
        effect=f"{effect} {consequence}".strip(),
        command=lambda _: command,
        destructive=verb in {"kill", "pause"},
    )


def reboot(fleet: Fleet, spec: ClusterSpec, instance: InstanceSpec) -> Action | None:
    """Build the action that reboots an instance; None if no call or command can do that."""
    label, _, effect = _SIGNALS["reboot"]
    command: Command
    if instance.external:  # the AWS API refuses one that the control plane did not start
        command = _in_containers(fleet.known.runtime, "reboot", instance.name, spec.name)
    elif identifier := fleet.instance_identifier(spec, instance):
        command = AwsCommand("rds", "reboot_db_instance", {"DBInstanceIdentifier": identifier})
    else:
        return None
    return Action(
        label=label,
        title=f"{label} {identifier_of(instance)}",
        effect=f"{effect} No commit is lost. Settings that wait for a restart take effect.",
        command=lambda _: command,
        destructive=True,
    )


def _in_containers(runtime: str, verb: str, process: str, cluster: str) -> ManualCommand:
    why = "The console cannot do this: no API signals a process, and the console has no access to"
    if runtime == "local":
        selected = () if cluster == FIRST else ("--cluster", cluster)
        text = shlex.join(("boreal", verb, *selected, process))
        return ManualCommand(text=text, note=f"{why} the fleet's machine. Run the command there.")
    if runtime == "kubernetes":
        return ManualCommand(
            text=shlex.join(("kubectl", "--namespace", "boreal", "delete", "pod", process)),
            note=f"{why} Kubernetes. Run the command yourself, with your namespace. Kubernetes "
            "starts the pod again.",
        )
    own = cluster == FIRST and (process.startswith("sn-") or process in {"db-1", "db-2", "db-3"})
    container = process if own or not runtime else f"{cluster}-{process}"
    return ManualCommand(
        text=shlex.join(("docker", _SIGNALS[verb][1], container)),
        note=f"{why} Docker. Run the command yourself.",
    )


def restart_service(fleet: Fleet, process: str, title: str) -> Action:
    """Build the action that restarts the control plane or the AWS service of a local fleet."""
    return Action(
        label="Restart",
        title=f"Restart {title}",
        effect="Stops the process if it still runs, and starts it. SQL sessions go on.",
        command=lambda _: boreal(fleet.setup, "restart", process),
    )


def failover(fleet: Fleet, cluster: str, target: str = "") -> Action:
    """Build the action for a planned failover, to `target` or to the best reader."""
    options = ("--target", target) if target else ()
    return Action(
        label="Promote" if target else "Fail over",
        title=f"Promote {target}" if target else f"Fail over {cluster}",
        effect=f"Makes {target or 'a reader'} the writer. No commit is lost, but the present "
        "writer's sessions end.",
        command=lambda _: boreal(fleet.setup, "failover", *options, cluster=cluster),
        destructive=True,
    )


def upgrade(fleet: Fleet, cluster: str, build: EngineBuild) -> Action:
    """Build the action for a minor version upgrade that skips the maintenance window."""
    return Action(
        label="Upgrade now",
        title=f"Upgrade {cluster} to {build.version}",
        effect="Restarts the readers on the new version, and then fails over. No commit is lost, "
        "but all sessions end once.",
        command=lambda _: boreal(fleet.setup, "upgrade", "--to", build.source, cluster=cluster),
        destructive=True,
    )


def _with_slot_loss(effect: str, slots: Sequence[str]) -> str:
    return f"{effect} {logical_slots.loss('It', slots)}" if slots else effect


def _agreed_to(slots: Sequence[str]) -> list[str]:
    """The option that drops the slots. Without it the command refuses to drop any."""
    return ["--yes"] if slots else []


def switch_over_region(fleet: Fleet, name: str, region: str, slots: Sequence[str]) -> Action:
    """Build the action that makes a global cluster's secondary its primary, with every commit.

    `slots` are the primary's logical replication slots.
    """
    arguments = (name, "--to", region, *_agreed_to(slots))
    return Action(
        label="Switch over",
        title=f"Switch {name} over to {region}",
        effect=_with_slot_loss(
            f"Makes {region} the primary. No commit is lost, but the writer's sessions end.", slots
        ),
        command=lambda _: boreal(fleet.setup, "global switchover", *arguments),
        destructive=True,
    )


def fail_over_region(fleet: Fleet, name: str, region: str, slots: Sequence[str]) -> Action:
    """Build the action that makes a secondary the primary at once, when the primary is lost."""
    arguments = (name, "--to", region, "--allow-data-loss")
    return Action(
        label="Fail over",
        title=f"Fail {name} over to {region}",
        effect=_with_slot_loss(
            f"Makes {region} the primary at once. Commits that have not reached it are missing "
            "afterwards; the former primary keeps them as a snapshot when it comes back.",
            slots,
        ),
        command=lambda _: boreal(fleet.setup, "global failover", *arguments),
        destructive=True,
    )


def start(cluster: str, identifier: str) -> Action:
    """Build the action that starts a stopped cluster, which AWS's API knows by `identifier`."""
    command = AwsCommand("rds", "start_db_cluster", {"DBClusterIdentifier": identifier})
    if (instance := identifier.removeprefix(STANDALONE)) != identifier:  # an RDS instance
        command = AwsCommand("rds", "start_db_instance", {"DBInstanceIdentifier": instance})
    return Action(
        label="Start",
        title=f"Start {cluster}",
        effect="Starts its instances on the data that it had when it was stopped.",
        command=lambda _: command,
    )


def add_reader(fleet: Fleet, cluster: str) -> Action:
    """Build the action that adds a reader to a cluster."""
    return Action(
        label="Add reader",
        title=f"Add reader to {cluster}",
        effect="Starts another instance on the same volume. No data is copied.",
        command=lambda _: boreal(fleet.setup, "add-reader", cluster=cluster),
    )


def remove_reader(fleet: Fleet, cluster: str, instance: str) -> Action:
    """Build the action that removes a reader from a cluster."""
    return Action(
        label="Remove",
        title=f"Remove {instance}",
        effect="Stops this reader for good, and ends its sessions. The data stays.",
        command=lambda _: boreal(fleet.setup, "remove-reader", instance, cluster=cluster),
        destructive=True,
    )


def create(fleet: Fleet) -> Action:
    """Build the action that creates a cluster with an empty database."""
    engine = Field(name="engine", label="Engine", value=POSTGRES, choices=ENGINE_TITLES)
    return Action(
        label="Create cluster",
        title="Create cluster",
        effect="Makes a cluster with an empty database, on the same storage nodes.",
        fields=(Field(name="name", label="Name"), engine),
        command=lambda given: boreal(
            fleet.setup, "create", _name(given), "--engine", given["engine"]
        ),
    )


def clone(fleet: Fleet, source: str) -> Action:
    """Build the action that clones a cluster, as it is now or was at an earlier time."""
    effect = "Makes a cluster that shares all pages with this one until either changes them."
    return _branch(fleet, "clone", source, "Clone", effect)


def snapshot(fleet: Fleet, source: str) -> Action:
    """Build the action that takes a snapshot of a cluster's present or earlier state."""
    effect = "Keeps a state until you delete it. It costs only what changes from then on."
    return _branch(fleet, "snapshot", source, "Snapshot", effect)


def _branch(fleet: Fleet, verb: str, source: str, label: str, effect: str) -> Action:
    def command(given: Mapping[str, str]) -> Command:
        arguments, note = [_name(given), "--from", source], ""
        if given["at"]:
            target, note = _moment(given["at"])
            arguments += ["--at", str(target)]
        return boreal(fleet.setup, verb, *arguments, note=note)

    at = Field(name="at", label="As of (empty for now)", hint=_TIME_HINT)
    fields = (Field(name="name", label="Name"), at)
    title = f"{label} {source}"
    return Action(label=label, title=title, effect=effect, fields=fields, command=command)


def restore(fleet: Fleet, source: str) -> Action:
    """Build the action that restores a snapshot as a new cluster."""
    return Action(
        label="Restore",
        title=f"Restore {source}",
        effect="Makes a new cluster from this snapshot. Existing clusters stay as they are.",
        fields=(Field(name="name", label="Name of the new cluster"),),
        command=lambda given: boreal(fleet.setup, "restore", _name(given), "--snapshot", source),
    )


def backtrack(fleet: Fleet, cluster: str, slots: Sequence[str] = (), to: str = "") -> Action:
    """Build the action that backtracks a cluster, which has these logical replication slots, to an
    earlier time or LSN. `to` is the target that the dialog proposes.
    """

    def command(given: Mapping[str, str]) -> Command:
        if not given["to"]:
            raise BadUsage("enter a time or an LSN")
        target, note = _moment(given["to"])
        arguments = ("--to", str(target), *_agreed_to(slots))
        return boreal(fleet.setup, "backtrack", *arguments, cluster=cluster, note=note)

    return Action(
        label="Backtrack",
        title=f"Backtrack {cluster}",
        effect=_with_slot_loss(
            "Takes the cluster to an earlier state, and ends all sessions. Later commits "
            "disappear; a backtrack to a later time brings them back. Subscriptions are disabled.",
            slots,
        ),
        fields=(Field(name="to", label="To", value=to, hint=_TIME_HINT),),
        command=command,
        destructive=True,
    )


def drop(fleet: Fleet, name: str) -> Action:
    """Build the action that deletes a cluster or a snapshot."""
    return Action(
        label="Delete",
        title=f"Delete {name}",
        effect="Deletes it with all its data. This cannot be undone. Its source and its clones "
        "stay whole.",
        command=lambda _: boreal(fleet.setup, "drop", name, "--yes"),
        destructive=True,
    )


def _name(given: Mapping[str, str]) -> str:
    if not given["name"]:
        raise BadUsage("enter a name: small letters, digits and '-', at most 31")
    check_name(given["name"])
    return given["name"]


def _moment(text: str) -> tuple[RecoveryTarget, str]:
    """Parse a time or an LSN; return the target, and a note on how the time was understood.

    The command gets the absolute time, so that `5 mins ago` is what the dialog showed.
    """
    now = datetime.now()  # noqa: DTZ005 - without a zone, the machine's rules for each date apply
    target = recovery_target.parse(text, now.replace(microsecond=0))
    return target, f"That is {recovery_target.describe(target.at, now)}." if target.at else ""
