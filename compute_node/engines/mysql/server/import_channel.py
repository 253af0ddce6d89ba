"""The procedures with which `boreal import` makes the writer a replica of another server.

The channel is recorded in the volume, so it outlives a writer. No server starts it by itself: the
writer's agent does, and only in the volume in which it was set up.
"""

from __future__ import annotations

from typing import Final

import pymysql
from pymysql.constants import ER

from boreal.engines.mysql.privileges import IMPORT_APPLIER, MASTER_ROLE
from boreal.observability import logs
from compute_node.config import ADMIN, MASTER
from compute_node.engines.mysql.server.session import Session

_APPLIER: Final = f"{IMPORT_APPLIER}@localhost"

_START: Final = f"""
    IF EXISTS (SELECT * FROM mysql.boreal_import) THEN
        SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'an import has been started already';
    END IF;
    INSERT INTO mysql.boreal_import VALUES (@@server_uuid, gtids IS NOT NULL);
    CREATE USER {_APPLIER} DEFAULT ROLE {MASTER_ROLE} ACCOUNT LOCK;
    GRANT REPLICATION_APPLIER ON *.* TO {_APPLIER};
    IF gtids != '' THEN
        SET GLOBAL gtid_purged = CONCAT('+',
            GTID_SUBTRACT(gtids, CONCAT(@@server_uuid, ':1-9223372036854775806')));
    END IF;
    SET @boreal_import = CONCAT(
        'CHANGE REPLICATION SOURCE TO SOURCE_HOST = ', QUOTE(host), ', SOURCE_PORT = ', port,
        ', SOURCE_USER = ', QUOTE(user), ', SOURCE_PASSWORD = ', QUOTE(password),
        ', SOURCE_SSL = ', tls, ', GET_SOURCE_PUBLIC_KEY = 1, SOURCE_CONNECT_RETRY = 1',
        ', SOURCE_RETRY_COUNT = 0, SOURCE_HEARTBEAT_PERIOD = 5, REQUIRE_ROW_FORMAT = 1',
        ', PRIVILEGE_CHECKS_USER = {_APPLIER}, REQUIRE_TABLE_PRIMARY_KEY_CHECK = OFF, ',
        IF(gtids IS NOT NULL, 'SOURCE_AUTO_POSITION = 1, GTID_ONLY = 1', CONCAT(
            'ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS = LOCAL, SOURCE_LOG_FILE = ', QUOTE(binlog),
            ', SOURCE_LOG_POS = ', binlog_position)));
    PREPARE boreal_import FROM @boreal_import;
    SET @boreal_import = NULL;
    EXECUTE boreal_import;
    DEALLOCATE PREPARE boreal_import;
    CALL mysql.boreal_import_resume();"""  # noqa: S608

# Every writer has the server id 1, as most sources do, and a replica skips changes with its own id.
# Without GTIDs, parallel workers would need the relay log to recover, and no start has it.
_RESUME: Final = """
    IF EXISTS (SELECT * FROM mysql.boreal_import WHERE server_uuid != @@server_uuid) THEN
        CALL mysql.boreal_import_stop();
    ELSEIF EXISTS (SELECT * FROM mysql.boreal_import) THEN
        STOP REPLICA;
        SET @boreal_import = (SELECT IF(by_gtid, 8, 0) FROM mysql.boreal_import);
        SET GLOBAL replica_parallel_workers = @boreal_import, GLOBAL read_only = ON,
            GLOBAL server_id = CRC32(@@server_uuid) | 0xC0000000;
        CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('mysql.%', 'sys.%');
        START REPLICA;
    END IF;"""

_STOP: Final = f"""
    STOP REPLICA;
    RESET REPLICA ALL;
    SET GLOBAL read_only = OFF;
    DROP USER IF EXISTS {_APPLIER};
    DELETE FROM mysql.boreal_import;"""  # noqa: S608


def _procedure(signature: str, body: str) -> str:
    """For an init file, in which a semicolon follows."""
    return f"""DELIMITER $$
CREATE DEFINER = '{ADMIN}'@'localhost' PROCEDURE mysql.boreal_import_{signature} BEGIN
    IF SUBSTRING_INDEX(USER(), '@', 1) NOT IN ('{MASTER}', '{ADMIN}') THEN
        SIGNAL SQLSTATE '42000' SET MESSAGE_TEXT = 'only the master user may control an import';
    ELSEIF @@super_read_only THEN
        SIGNAL SQLSTATE '42000' SET MESSAGE_TEXT = 'only the writer takes part in an import';
    END IF;{body}
END$$
DELIMITER """


BOOTSTRAP_SQL: Final = (
    "CREATE TABLE mysql.boreal_import (server_uuid CHAR(36) PRIMARY KEY, by_gtid BOOL NOT NULL)",
    _procedure(
        """start(host TEXT, port SMALLINT UNSIGNED, user TEXT, password TEXT, tls BOOL,
        binlog TEXT, binlog_position BIGINT UNSIGNED, gtids MEDIUMTEXT)""",
        _START,
    ),
    _procedure("resume()", _RESUME),
    _procedure("stop()", _STOP),
)

_log = logs.Log()


async def resume(session: Session) -> None:
    """Start the channel, if there is one. In a clone, remove it."""
    try:
        await session.execute("CALL mysql.boreal_import_resume()")
    except pymysql.Error as error:
        if error.args[0] != ER.SP_DOES_NOT_EXIST:  # as in a volume of an earlier release
            _log.warning("cannot resume the import", reason=str(error))
