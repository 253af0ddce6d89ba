"""What the warehouse keeps on disk of an integration: a JSON file, named by its id."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from boreal.errors import CorruptData
from boreal.names import INTEGRATION_SLOT_PREFIX
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.system.files import remove_with_drafts, sync_directory, write_atomic


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """The warehouse's stored record of an integration: its settings and its streams.

    A stream is listed durably before its source retains log, and until it no longer does.
    """

    id: str
    name: str
    cluster: str
    cluster_uid: str
    engine: str
    namespace: str
    iceberg_url: str
    data_filter: str
    default_database: str
    is_deleted: bool = False
    streams: Mapping[str, str] = field(default_factory=dict)
    """The default name of each stream's target database, by source database ("" for MySQL)."""

    @classmethod
    def of(cls, cluster: ClusterSpec, integration: str) -> Record:
        """Build an integration's record from its cluster's spec, without any streams."""
        spec = cluster.integrations[integration]
        return cls(
            id=integration,
            name=spec.name,
            cluster=cluster.name,
            cluster_uid=cluster.uid,
            engine=cluster.engine,
            namespace=spec.namespace,
            iceberg_url=spec.iceberg_url,
            data_filter=spec.data_filter,
            default_database=spec.default_database,
        )

    def with_streams(self, databases: Sequence[str]) -> Record:
        """Return the record with streams added for these source databases.

        The only database, or else the default one, gets the integration's name if that is free.
        """
        streams, plain = dict(self.streams), self.name.replace("-", "_")
        for database in databases:
            is_main = len(databases) == 1 or database == self.default_database
            is_plain = is_main and plain not in streams.values()
            streams.setdefault(database, plain if is_plain else f"{plain}_{database}")
        return replace(self, streams=streams)

    def stream_id(self, database: str) -> str:
        """Return a stream's unique and stable id, which can name a replication slot or a
        directory.
        """
        digest = hashlib.sha256(f"{self.id}/{database}".encode()).hexdigest()
        prefix = "".join(each for each in self.id.lower() if each in "0123456789abcdef")[:8]
        return f"{INTEGRATION_SLOT_PREFIX}{prefix}_{digest[:16]}"

    def save(self, directory: Path) -> None:
        """Write the record's file atomically and durably."""
        write_atomic(directory / f"{self.id}.json", json.dumps(asdict(self)))

    def forget(self, directory: Path) -> None:
        """Delete the record's file durably."""
        remove_with_drafts(directory / f"{self.id}.json")
        sync_directory(directory)


def load_all(directory: Path) -> list[Record]:
    """Read all integration records in a directory. Raises CorruptData."""
    return [_load(path) for path in sorted(directory.glob("*.json"))]


def _load(path: Path) -> Record:
    try:
        return Record(**json.loads(path.read_text()))
    except (ValueError, TypeError) as error:
        raise CorruptData(
            f"{path} is damaged ({error}); remove it, and it is made again from the catalog"
        ) from error
