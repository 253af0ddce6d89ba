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
    │   ├── EngineError            PostgreSQL refused a command; `sqlstate` says why
    │   └── Internal               a bug: an invariant does not hold
    └── UnknownOutcome           no answer came: it may or may not have happened

`retryable` says whether the very same request may succeed later. `status` is the gRPC status the
error maps to; boreal/rpc/edge.py is the only place that does the mapping.
"""

from __future__ import annotations

from typing import ClassVar


class BorealError(Exception):
    """The base class: a message with cause and remedy, and numeric details for programs."""

    retryable: ClassVar[bool] = False
    status: ClassVar[str] = "INTERNAL"

    def __init__(self, message: str, **details: int) -> None:
        super().__init__(message)
        self.message = message
        self.details = details

    @property
    def code(self) -> str:
        """The name that travels on the wire: the class's own."""
        return type(self).__name__


class Refused(BorealError):
    """Nothing was done."""

    status = "FAILED_PRECONDITION"


class StaleEpoch(Refused):
    """Details: `promised_epoch`."""


class StaleMembership(Refused):
    """Details: `membership_epoch`."""


class LineageNotAdopted(Refused):
    """Details: `promised_epoch`."""


class LogGap(Refused):
    """Details: `scl`, where the append must start."""

    retryable = True
    status = "OUT_OF_RANGE"


class BelowLogStart(Refused):
    """Details: `start_lsn`."""

    status = "OUT_OF_RANGE"


class BeyondLog(Refused):
    """Details: `scl`."""

    retryable = True
    status = "OUT_OF_RANGE"


class UnknownVolume(Refused):
    """The node has no segment of that volume."""

    status = "NOT_FOUND"


class VolumeMismatch(Refused):
    """A volume of that name exists here with other properties."""

    status = "ALREADY_EXISTS"


class VolumeLocked(Refused):
    """The volume is encrypted, and this node was not given its key."""


class OversizeRequest(Refused):
    """Details: `limit_bytes`."""

    status = "INVALID_ARGUMENT"


class MalformedRequest(Refused):
    """Not decodable, or a field is out of range."""

    status = "INVALID_ARGUMENT"


class NoBundle(Refused):
    """No bundle satisfies the request."""

    status = "NOT_FOUND"


class NotWriter(Refused):
    """Only the writer does this."""


class Moved(Refused):
    """An instance must restart without having failed: on another volume, or at a later LSN."""


class NotNow(Refused):
    """Not possible at this moment; retry later."""

    retryable = True


class InvalidToken(Refused):
    """The message has the reason and no secret. Do not send it to the client."""

    status = "UNAUTHENTICATED"


class WrongMasterKey(Refused):
    """An archived object is encrypted, and its master key was not given."""


class NewerFormat(Refused):
    """An archived object or a volume has a format number that this release does not know."""


class BadUsage(Refused):
    """The command line, the configuration or the machine does not allow it."""

    status = "INVALID_ARGUMENT"


class Failed(BorealError):
    """It did not happen."""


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
    """Details: `lsn`."""


class RedoFailed(CorruptWal):
    """Redo met a page it cannot change as the record says. Details: `lsn`."""


class NotMaterializable(Failed):
    """The page's history holds something this node's redo cannot apply."""

    status = "UNIMPLEMENTED"


class IngestStopped(Failed):
    """Details: `lsn`, the record the index would not pass."""

    status = "DATA_LOSS"


class DiskFull(Failed):
    """No room on the node's disk."""

    retryable = True
    status = "RESOURCE_EXHAUSTED"


class RecoveryNeeded(Failed):
    """The control plane refuses all calls. Details: `send_copy`, for a storage node."""

    retryable = True
    status = "UNAVAILABLE"

    @classmethod
    def because(cls, cause: str, **details: int) -> RecoveryNeeded:
        """The error for this cause, with the remedy."""
        return cls(
            f"{cause}. The control plane has stopped, and nothing was deleted. Run `boreal "
            "recover`, or put its present state back and restart it",
            **details,
        )


class QuorumUnavailable(Failed):
    """Details: `answered`, `needed`."""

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
    """The store is down, answers with errors, or is too slow."""


class ArchiveDenied(ArchiveUnavailable):
    """There are no credentials, the store refuses them, or it has no such bucket."""


class ArchiveFull(ArchiveUnavailable):
    """The store's disk or quota is exhausted."""


class NotIndexedYet(Failed):
    """Details: `indexed_lsn`."""

    retryable = True
    status = "UNAVAILABLE"


class ProcessFailed(Failed):
    """A process Boreal started is gone or not ready."""


class EngineError(Failed):
    """PostgreSQL answered a command with an error."""

    def __init__(self, message: str, *, sqlstate: str = "", **details: int) -> None:
        super().__init__(message, **details)
        self.sqlstate = sqlstate
        """Five characters (PostgreSQL documentation, appendix A); they don't travel over gRPC."""


class UnknownCall(Failed):
    """The peer is of a version that does not have the call. An update brings it."""

    status = "UNIMPLEMENTED"


class Internal(Failed):
    """An invariant does not hold. Please report it."""


class UnknownOutcome(BorealError):
    """No answer came in time, or the connection broke; it may have been carried out."""

    retryable = True
    status = "DEADLINE_EXCEEDED"


def _tree(root: type[BorealError]) -> dict[str, type[BorealError]]:
    found = {root.__name__: root}
    for child in root.__subclasses__():
        found |= _tree(child)
    return found


BY_CODE: dict[str, type[BorealError]] = _tree(BorealError)
