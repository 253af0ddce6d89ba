"""The archive: continuous backups and snapshots in an object store (docs/internals/archive.md).

    url, credentials, store   where it is, and how objects are read and written
    envelope, layout, objects the format: one object's bytes, the names, typed access
    index, history, plan      pure: what is there, what it restores, what a restore reads
    records, retention        pure: how a backup record changes, what may be deleted
    clock_steps, continuity   pure: a clock that was set; WAL of two histories
    writer, reader            the two sides, for the replicator
    listing, verify, maintenance   what `boreal backups` and the hourly cleanup do

Invariants:
1. Only a backup record ever changes. Every other object is written after all that it refers to,
   and deleted before it.
2. Two writers need no coordination: WAL objects may overlap, parts have random names, and each
   object carries its own wrapped key.
3. Windows are computed from a listing, so they promise only objects that are there.

Nothing is imported here, so that a command which only checks a URL starts fast.
"""
