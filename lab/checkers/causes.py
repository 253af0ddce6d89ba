"""The known reasons why an application does not recover, each with its remedy. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from boreal.names import FORMER_BLUE
from boreal.recovery.evidence import Observation, refusals
from boreal.system.credential_faults import CredentialEvent
from lab.results.result import Cause

_READ_ONLY = re.compile(r"in a read.only transaction|--(super-)?read-only option", re.IGNORECASE)
_LOGIN_REFUSED = re.compile(r"authentication failed|Access denied for|password that was provided")
_WRAPPER = re.compile(r"aws_advanced_python_wrapper|FailoverFailedError")

WRITES_REACH_A_READER = Cause(
    title="writes reach a reader",
    remedy="The application stays connected to the former writer, which is a reader now. Have "
    "the pool discard a connection after a read-only error, or verify the role when it connects.",
    settings=(
        "libpq (psycopg, Ruby's pg, PHP): target_session_attrs=read-write",
        "pgJDBC: targetServerType=primary",
        "node-postgres: use pool.query(), or call client.release(error)",
        "MySQL, on connecting: do (select 1 union select 2 from dual where @@innodb_read_only)",
        "any pool: limit the lifetime of connections to a few seconds",
    ),
    manual="boreal docs connection-pools#writes-reach-a-reader",
)
SESSIONS_HANG = Cause(
    title="sessions hang",
    remedy="The former writer's sessions get no further packet, and the application keeps waiting "
    "for them. Give its connections a socket timeout.",
    settings=(
        "libpq: tcp_user_timeout=3000 keepalives_idle=2 keepalives_interval=1 connect_timeout=5",
        "JDBC: socketTimeout, in seconds for PostgreSQL and in milliseconds for MySQL",
        "node-postgres: query_timeout; mysql2: timeout; PyMySQL: read_timeout",
        "PHP on MySQL: mysqlnd.net_read_timeout",
    ),
    manual="boreal docs connection-pools#sessions-hang",
)
SESSION_STATE_IS_LOST = Cause(
    title="a channel or lock is not taken again",
    remedy="LISTEN, advisory locks and GET_LOCK end with their session, and no later statement of "
    "another session fails for that. Watch that session, and repeat them on a new one.",
    settings=(
        "a listener: reconnect to the writer, LISTEN, and then reload what you may have missed",
        "a lock's holder: query its session at intervals; after an error, stop and lock again",
    ),
    manual="boreal docs rehearse#channels-and-locks",
)
READS_ARE_STALE = Cause(
    title="reads are stale",
    remedy="The application seems to expect its own writes at the reader endpoint, and Aurora's "
    "readers lag. Read at the writer whatever the same request or user has just written.",
    settings=("to find all such reads: boreal exec --reader-lag 100ms -- YOUR-TESTS",),
    manual="boreal docs readers#testing-with-a-lag",
)
GIVES_UP_ON_A_RESUME = Cause(
    title="the application gives up on a resume",
    remedy="A paused cluster takes 15 s to answer. Allow 30 s for connecting, also in the timeouts "
    "of the pool, the request and the check, or retry for that long.",
    settings=(
        "libpq: connect_timeout=30; PyMySQL: read_timeout=30",
        "the Data API: repeat the call after DatabaseResumingException",
        "or keep the cluster running, with a minimum capacity of 0.5",
    ),
    manual="boreal docs scaling#resuming",
)
POOL_PREVENTS_THE_PAUSE = Cause(
    title="the pool prevents the pause",
    remedy="Any session keeps Aurora running, even an idle one, so the minimum capacity of 0 saves "
    "nothing. Have the pool close all its idle connections, and do not poll the database.",
    settings=("for the rehearsal, give the pool an idle timeout of at most 10 s",),
    manual="boreal docs scaling#resuming",
)
WRAPPER_MISSES_THE_WRITER = Cause(
    title="AWS's Python wrapper misses the new writer",
    remedy="Its default plugin, failover_v2, does not replace its monitor's connection when a "
    "promoted reader ends its sessions. Use the other failover plugin.",
    settings=('AwsWrapperConnection.connect(..., plugins="failover")',),
    manual="boreal docs connecting#drivers-that-know-aurora",
)
PASSWORD_IS_KEPT = Cause(
    title="the former password is kept",
    remedy="The application logs in with the password from before the rotation. Read the secret "
    "again for each new connection, or after every refused login. One retry is not enough, because "
    "the database gets the password before the secret does.",
    settings=(
        "SQLAlchemy: set the password in a do_connect listener",
        "node-postgres: give a function as the password",
    ),
    manual="boreal docs connection-pools#credentials-change",
)
TOKEN_IS_KEPT = Cause(
    title="an expired token is kept",
    remedy="The application logs in with an IAM token that it made earlier, and a token lasts 15 "
    "minutes. Make one for each new connection; that needs no call to AWS.",
    settings=PASSWORD_IS_KEPT.settings,
    manual="boreal docs connection-pools#credentials-change",
)
SESSIONS_STAY_ON_BLUE = Cause(
    title="sessions stay on the former blue cluster",
    remedy="That cluster is a writer that is set to be read-only, and gets no further change, so "
    "a test for a reader misses it. Have the pool discard a connection after a read-only error, "
    "and limit the lifetime of connections that only read.",
    settings=(
        "libpq: target_session_attrs=read-write, instead of `primary` or pg_is_in_recovery()",
        "MySQL, on connecting: test @@read_only as well as @@innodb_read_only",
    ),
    manual="boreal docs connection-pools#sessions-stay-on-the-former-blue-cluster",
)
WRITES_ARE_MISCOUNTED = Cause(
    title="a write is not stored exactly once",
    remedy="A write that the application has acknowledged must survive a lost session, and one "
    "whose commit got no answer may be stored already.",
    settings=(
        "missing: acknowledge after the commit, or queue the write and retry without a limit",
        "stored twice: give each write a unique key, and ignore a conflict on it",
        "only late: raise --stored-timeout",
    ),
    manual="boreal docs rehearse#counting-your-writes",
)
LOCK_IS_HELD = Cause(
    title="a lock is held for long",
    remedy="A statement that waits for a table's lock makes all later ones on that table wait too. "
    "End each transaction, also one that only reads, and let migrations give up early and retry.",
    settings=(
        "PostgreSQL: idle_in_transaction_session_timeout, and lock_timeout in the migration",
        "MySQL: autocommit, and lock_wait_timeout in the migration",
    ),
    manual="boreal docs rehearse#a-command-of-yours",
)


def likely_cause(errors: Iterable[str], seen: Observation | None, since_s: float) -> Cause | None:
    """The cause of the `errors` that an application still had from `since_s` on, if one is known.

    A read-only error is proof; the endpoints' session counts are only a strong indication.
    """
    symptoms = seen and seen.symptoms
    is_on_blue = symptoms and FORMER_BLUE in symptoms.opened
    read_only = SESSIONS_STAY_ON_BLUE if is_on_blue else WRITES_REACH_A_READER
    texts = [*errors, seen.late_output if seen else ""]
    if any(map(_READ_ONLY.search, texts)) or (seen and refusals(seen.since(since_s))):
        return read_only
    if seen and (kept := _kept_credentials(seen.credential_events, texts)):
        return kept
    if not (seen and seen.symptoms):
        return None
    is_wrapper = seen.uses_python_wrapper or any(map(_WRAPPER.search, texts))
    if is_wrapper and not seen.symptoms.held_silent_sessions:
        return WRAPPER_MISSES_THE_WRITER
    if seen.symptoms.stale_sessions:
        return read_only
    return SESSIONS_HANG if seen.symptoms.silent_sessions else None


def _kept_credentials(
    events: Mapping[CredentialEvent, float], texts: Iterable[str]
) -> Cause | None:
    """The cause, if credentials became invalid, and were not renewed or are still refused."""
    is_refused = any(map(_LOGIN_REFUSED.search, texts))
    for invalidated, renewed, cause in (
        (CredentialEvent.TOKEN_EXPIRED, CredentialEvent.TOKEN_ACCEPTED, TOKEN_IS_KEPT),
        (CredentialEvent.SECRET_ROTATED, CredentialEvent.SECRET_READ, PASSWORD_IS_KEPT),
    ):
        if invalidated in events and (is_refused or events.get(renewed, 0) < events[invalidated]):
            return cause
    return None
