"""Faults that clients ask for by SQL, as they do of Aurora: for tests of drivers and applications.

    select aurora_inject_crash('instance');               -- or dispatcher, or node
    select aurora_inject_replica_failure(100, 20, 'db-2');  -- percent, seconds, whom; '' is all
    select aurora_inject_disk_failure(100, 0, true, 20);  -- percent, node, is_disk, seconds
    select aurora_inject_disk_congestion(100, 0, true, 20, 30, 40);  -- ... least and most ms

`aurora_show_volume_status()` of `server.replica_status` shows how many nodes there are.

SQL cannot ask the agent, so the functions leave a file in PGDATA, and the agent looks for it every
second. They live in pg_catalog for the reasons that `server.replica_status` has.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Final

from boreal.quorum import SIX_WAY
from compute_node.engines.injected_faults import Crash, Fault, ReplicaFailure
from compute_node.engines.postgres.server.pgdata import AGENT_DIRECTORY
from compute_node.shipping.disk_fault import DiskFault

_FILE: Final = f"{AGENT_DIRECTORY}/injected"
_MAX_BYTES: Final = 1000
_SIGNATURES: Final = (
    "aurora_inject_crash(text)",
    "aurora_inject_replica_failure(double precision, integer, text)",
    "aurora_inject_disk_failure(float8, integer, boolean, integer)",
    "aurora_inject_disk_congestion(float8, integer, boolean, integer, float8, float8)",
)
_HEAD: Final = """
    language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$ begin
"""
_SUBMIT: Final = f"""
    perform pg_advisory_xact_lock(hashtextextended('{_FILE}', 0));
    execute format('copy (select %L) to %L', fault,
        current_setting('data_directory') || '/{_FILE}');
    for look in 1..600 loop
        exit when pg_stat_file('{_FILE}', true) is null;
        if look = 600 then raise exception 'the agent of this instance does not answer'; end if;
        perform pg_sleep(0.05);
    end loop;
"""
"""The PL/pgSQL that writes a fault request to its file, and waits until the agent has taken it.

The next fault would otherwise overwrite the file.
"""
_CHECK_ARGUMENTS: Final = """
    if pg_is_in_recovery() then
        raise object_not_in_prerequisite_state using message =
            'replicas and disks get the log from the writer: ask there';
    end if;
    if percentage_of_failure is null or not percentage_of_failure between 0 and 100
        or seconds is null or not seconds between 1 and 86400 then
        raise invalid_parameter_value using message =
            'say 0 to 100 percent, and 1 to 86400 seconds';
    end if;
"""
_CRASH: Final = f"""
    create or replace function pg_catalog.aurora_inject_crash(kind text) returns text {_HEAD}
    if kind is null or lower(kind) not in ('instance', 'dispatcher', 'node') then
        raise invalid_parameter_value using message =
            format('%L is no kind of crash; there are instance, dispatcher and node', kind);
    end if;
    declare fault text := json_build_object('crash', lower(kind)); begin {_SUBMIT} end;
    perform pg_sleep(30);
    raise exception 'the instance did not crash';
    end $$
"""
_REPLICA_FAILURE: Final = f"""
    create or replace function pg_catalog.aurora_inject_replica_failure(
        percentage_of_failure double precision, seconds integer, replica_name text default '')
    returns text {_HEAD} {_CHECK_ARGUMENTS}
    if replica_name <> '' and not exists (select from aurora_replica_status() as known
            where known.server_id = replica_name) then
        raise invalid_parameter_value using message =
            format('there is no instance %L; aurora_replica_status() names them', replica_name);
    end if;
    declare fault text := json_build_object('replica', coalesce(replica_name, ''),
            'share', percentage_of_failure / 100, 'seconds', seconds);
    begin {_SUBMIT} end;
    return format('%s %% of replication is blocked for %s seconds', percentage_of_failure, seconds);
    end $$
"""
_DISK_ARGUMENTS: Final = (
    "percentage_of_failure float8, index integer, is_disk boolean, seconds integer"
)
_DISK_FAULT: Final = f"""
    {_CHECK_ARGUMENTS}
    if index is null or not index between 0 and {SIX_WAY.copies - 1} then
        raise invalid_parameter_value using message =
            'the index is 0 to {SIX_WAY.copies - 1}: each storage node has one disk';
    end if;
    declare fault text := json_build_object('disk', index, 'delays_s', delays_s,
            'share', percentage_of_failure / 100, 'seconds', seconds);
    begin {_SUBMIT} end;
    return format('%s %% of the writes to disk %s suffer for %s seconds',
        percentage_of_failure, index, seconds);
"""
_DISK_FAILURE: Final = f"""
    create or replace function pg_catalog.aurora_inject_disk_failure({_DISK_ARGUMENTS})
    returns text {_HEAD}
    declare delays_s float8[]; begin {_DISK_FAULT} end;
    end $$
"""
_DISK_CONGESTION: Final = f"""
    create or replace function pg_catalog.aurora_inject_disk_congestion({_DISK_ARGUMENTS},
        minimum float8, maximum float8)
    returns text {_HEAD}
    if (0 <= minimum and minimum <= maximum and maximum <= 1000) is not true then
        raise invalid_parameter_value using message = 'say 0 to 1000 milliseconds, the least first';
    end if;
    declare delays_s float8[] := array[minimum / 1000, maximum / 1000]; begin {_DISK_FAULT} end;
    end $$
"""
_FUNCTIONS: Final = (_CRASH, _REPLICA_FAILURE, _DISK_FAILURE, _DISK_CONGESTION)

_AS_INITIAL: Final = """
    insert into pg_catalog.pg_init_privs
    select oid, 'pg_catalog.pg_proc'::regclass, 0, 'i', proacl from pg_catalog.pg_proc
    where oid in ({names}) and oid not in (
        select objoid from pg_catalog.pg_init_privs
        where classoid = 'pg_catalog.pg_proc'::regclass)
"""


def create_functions_sql(who: str) -> list[str]:
    """Return the one-line statements that create the fault injection functions for the role `who`.

    The check is an EXECUTE privilege because only PostgreSQL knows on whose behalf a function runs,
    for example in an index expression that a superuser analyzes. The grant is recorded as an
    initial privilege, so that pg_dump omits it.
    """
    names = ", ".join(f"'pg_catalog.{each}'::regprocedure" for each in _SIGNATURES)
    return [
        *(" ".join(each.split()) for each in _FUNCTIONS),
        *(f"revoke execute on function pg_catalog.{each} from public" for each in _SIGNATURES),
        *(f"grant execute on function pg_catalog.{each} to {who}" for each in _SIGNATURES),
        " ".join(_AS_INITIAL.format(names=names).split()),
    ]


def injected(pgdata: Path) -> Fault | None:
    """Take the pending fault request, if there is one."""
    file = pgdata / _FILE
    try:
        # PostgreSQL owns the directory and the agent may be root: no symlinks, no blocking.
        found = os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        with os.fdopen(found, "rb") as opened:
            request = json.loads(opened.read(_MAX_BYTES))
        file.unlink()
        if "crash" in request:
            return Crash(agent=request["crash"] != "instance")
        if "disk" in request:
            delays_s = request["delays_s"] and tuple(request["delays_s"])
            return DiskFault(
                index=request["disk"],
                share=request["share"],
                seconds=request["seconds"],
                delays_s=delays_s,
            )
        return ReplicaFailure(
            replica=request["replica"], share=request["share"], seconds=request["seconds"]
        )
    except OSError, ValueError, LookupError, TypeError:  # missing, or not completely written yet
        return None
