"""Every error Boreal raises on purpose.

    BorealError
    ├── Refused                  the request was wrong or came too late; nothing was done
    │   ├── StaleEpoch             its epoch is older than the one promised
    │   ├── StaleMembership        its members have changed; the control plane has the new ones
    │   ├── LineageNotAdopted      the segment was fenced (or was away); send Adopt first
    │   ├── LogGap                 the append starts beyond the SCL
    │   ├── BelowLogStart          that part of the log is not kept here
    │   ├── BeyondLog              that part of the log is not here yet
    │   ├── UnknownVolume          no such volume on this node
    │   ├── VolumeMismatch         the volume exists here with other properties
    │   ├── VolumeLocked           the volume is encrypted, and the node has not the key
    │   ├── OversizeRequest        larger than the contract allows
    │   ├── MalformedRequest       not decodable, or out of the contract's range
    │   ├── NoBundle               no bundle at or below the asked LSN
    │   ├── NotWriter              asked of an instance that is not the writer
    │   ├── Moved                  the instance must restart, on another volume or at a later LSN
    │   ├── NotNow                 not possible at this moment; retry later
    │   ├── WrongMasterKey         an archived object is encrypted under another master key
    │   ├── NewerFormat            an archived object or a volume is of a newer release
    │   ├── InvalidToken           a token that does not let a role log in
    │   └── BadUsage               a command was given something that can't work; says what would
    ├── Failed                   it was tried and did not happen
    │   ├── CorruptData            a checksum or structure does not hold; never served
    │   │   ├── DamagedIndex         ... in a node's page index, which is made again from the WAL
    │   │   ├── MissingObject        ... an object of the archive is not there: names it
    │   │   ├── DamagedObject        ... in an object of the archive: names it
    │   │   └── CorruptWal           ... in the log: names the LSN
    │   │       └── RedoFailed         a sound record does not fit the page it names
    │   ├── NotMaterializable      storage cannot prove the page right, so it gives none
    │   ├── IngestStopped          the index met something it must not pass
    │   ├── DiskFull               no room; nothing was acknowledged
    │   ├── RecoveryNeeded         the control plane's state is missing, damaged or an older one
    │   ├── QuorumUnavailable      too few nodes answer
    │   ├── Unreachable            the peer could not be reached; the request was not processed
    │   ├── ArchiveUnavailable     the archive's store did not do it
    │   │   ├── ArchiveUnreachable   it is down, failing or too slow
    │   │   ├── ArchiveDenied        it refuses the credentials, or has no such bucket
    │   │   └── ArchiveFull          it has no room
    │   ├── NotIndexedYet          the index did not reach the LSN in time
    │   ├── ProcessFailed          a process we started ended or never became ready
    │   │   └── RestartNeeded      a server must start again with other settings
    │   ├── EngineError            PostgreSQL refused a command; `sqlstate` says why
    │   ├── OtherRelease           the peer runs another release of Boreal
    │   └── Internal               a bug: an invariant does not hold
    └── UnknownOutcome           no answer came: it may or may not have happened

`retryable` says whether the very same request may succeed later. `status` is the gRPC status the
error maps to; boreal/rpc/edge.py is the only place that does the mapping.
"""

from __future__ import annotations

from typing import ClassVar


class BorealError(Exception):
    """The base class of Boreal's errors: a message with cause and remedy, and numeric details for
    programs.
    """

    retryable: ClassVar[bool] = False
    status: ClassVar[str] = "INTERNAL"

    def __init__(self, message: str, **details: int) -> None:
        super().__init__(message)
        self.message = message
        self.details = details

    @property
    def code(self) -> str:
        """The error's code on the wire, which is the name of its class."""
        return type(self).__name__


class Refused(BorealError):
    """A request was wrong or came too late, and nothing was done."""

    status = "FAILED_PRECONDITION"


class StaleEpoch(Refused):
    """The request's epoch is older than the one that the node has promised. Details:
    `promised_epoch`.
    """


class StaleMembership(Refused):
    """The volume's members have changed since the sender learned them. Details:
    `membership_epoch`.
    """


class LineageNotAdopted(Refused):
    """The node was fenced or away, and must adopt the writer's lineage first. Details:
    `promised_epoch`.
    """


class LogGap(Refused):
    """An append starts beyond the end of the node's WAL. Details: `scl`, where it must start."""

    retryable = True
    status = "OUT_OF_RANGE"


class BelowLogStart(Refused):
    """The requested WAL is older than what the node keeps. Details: `start_lsn`, where its WAL
    begins.
    """

    status = "OUT_OF_RANGE"


class BeyondLog(Refused):
    """The requested WAL has not reached the node yet. Details: `scl`, where its WAL ends."""

    retryable = True
    status = "OUT_OF_RANGE"


class UnknownVolume(Refused):
    """The storage node has no copy of the requested volume."""

    status = "NOT_FOUND"


class VolumeMismatch(Refused):
    """A volume of that name exists here with other properties."""

    status = "ALREADY_EXISTS"


class VolumeLocked(Refused):
    """The volume is encrypted, and this node was not given its key."""


class OversizeRequest(Refused):
    """A request is larger than the protocol allows. Details: `limit_bytes`."""

    status = "INVALID_ARGUMENT"


class MalformedRequest(Refused):
    """A request cannot be decoded, or one of its fields is out of range."""

    status = "INVALID_ARGUMENT"


class NoBundle(Refused):
    """No bundle satisfies the request."""

    status = "NOT_FOUND"


class NotWriter(Refused):
    """A request that needs the writer went to another instance, or there is no writer."""


class Moved(Refused):
    """An instance must restart without having failed: on another volume, or at a later LSN."""


class NotNow(Refused):
    """A request cannot be carried out at this moment; retry later."""

    retryable = True


class InvalidToken(Refused):
    """An IAM token does not let the role log in.

    The message has the reason and no secret. Do not send it to the client.
    """

    status = "UNAUTHENTICATED"


class WrongMasterKey(Refused):
    """An archived object is encrypted, and its master key was not given."""


class NewerFormat(Refused):
    """An archived object or a volume has a format number that this release does not know."""


class BadUsage(Refused):
    """The command line, the configuration or the machine does not allow what was asked."""

    status = "INVALID_ARGUMENT"


class Failed(BorealError):
    """An operation was tried and did not happen."""


class CorruptData(Failed):
    """Stored data fails its checksum or structure check."""

    status = "DATA_LOSS"


class DamagedIndex(CorruptData):
    """A layer of the index is damaged. The node rebuilds it from the WAL."""


class MissingObject(CorruptData):
    """An object that a backup needs is not in the archive. The message names it."""


class DamagedObject(CorruptData):
    """An object of the archive fails its checks. The message names it."""


class CorruptWal(CorruptData):
    """The WAL fails its checksum or structure check. Details: `lsn`, where it does."""


class RedoFailed(CorruptWal):
    """An intact WAL record does not fit the page that it is applied to. Details: `lsn`."""


class NotMaterializable(Failed):
    """A storage node cannot build a page, because its WAL history has something that the node's
    redo cannot apply.
    """

    status = "UNIMPLEMENTED"


class IngestStopped(Failed):
    """Indexing stopped at a WAL record that it must not pass. Details: `lsn`, that record's
    position.
    """

    status = "DATA_LOSS"


class DiskFull(Failed):
    """No room on the node's disk."""

    retryable = True
    status = "RESOURCE_EXHAUSTED"


class RecoveryNeeded(Failed):
    """The control plane refuses all calls, because its state is missing, damaged or outdated.

    Details: `send_copy`, which asks a storage node for its copy of the catalog.
    """

    retryable = True
    status = "UNAVAILABLE"

    @classmethod
    def because(cls, cause: str, **details: int) -> RecoveryNeeded:
        """Build the error whose message gives `cause`, and tells the user how to recover the
        control plane.
        """
        return cls(
            f"{cause}. The control plane has stopped, and nothing was deleted. Run `boreal "
            "recover`, or put its present state back and restart it",
            **details,
        )


class QuorumUnavailable(Failed):
    """Too few storage nodes answer to form a quorum. Details: `answered`, `needed`."""

    retryable = True
    status = "UNAVAILABLE"


class Unreachable(Failed):
    """The peer is down, or the network to it is."""

    retryable = True
    status = "UNAVAILABLE"


class ArchiveUnavailable(Failed):
    """The archive's store failed a request. A write may have happened, and can be repeated."""

    retryable = True
    status = "UNAVAILABLE"


class ArchiveUnreachable(ArchiveUnavailable):
    """The archive's object store is down, answers with errors, or is too slow."""


class ArchiveDenied(ArchiveUnavailable):
    """The archive's object store refuses the credentials or has no such bucket, or there are no
    credentials.
    """


class ArchiveFull(ArchiveUnavailable):
    """The disk or quota of the archive's object store is exhausted."""


class NotIndexedYet(Failed):
    """The page index did not reach the requested LSN in time. Details: `indexed_lsn`."""

    retryable = True
    status = "UNAVAILABLE"


class ProcessFailed(Failed):
    """A process Boreal started is gone or not ready."""


class RestartNeeded(ProcessFailed):
    """A server must start again with other settings, which is no failure of its instance."""

    retryable = True


class EngineError(Failed):
    """PostgreSQL answered a command with an error."""

    def __init__(self, message: str, *, sqlstate: str = "", **details: int) -> None:
        super().__init__(message, **details)
        self.sqlstate = sqlstate
        """The five-character SQLSTATE (PostgreSQL documentation, appendix A). It is not sent over
        gRPC.
        """


class OtherRelease(Failed):
    """The peer runs another release of Boreal, so it did not take the call."""

    status = "UNIMPLEMENTED"


class Internal(Failed):
    """An invariant does not hold. Please report it."""


class UnknownOutcome(BorealError):
    """A request may or may not have been carried out: no answer came in time, or the connection
    broke.
    """

    retryable = True
    status = "DEADLINE_EXCEEDED"


def _tree(root: type[BorealError]) -> dict[str, type[BorealError]]:
    found = {root.__name__: root}
    for child in root.__subclasses__():
        found |= _tree(child)
    return found


BY_CODE: dict[str, type[BorealError]] = _tree(BorealError)
