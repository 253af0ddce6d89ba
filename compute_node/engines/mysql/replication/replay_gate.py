"""Decides whether a reader's applier may run a statement of the binlog.

The plugin asks before each one (`plugin/replay.c`). A request is a line and the statement. The line
has the character set, the applier's session id, the SQL mode, whether the writer's session had a
stopword table, and the statement's length. The applier fails unless the answer is "yes".
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import closing
from typing import Final, NoReturn

from boreal.engines.mysql.determinism import hazards_of
from boreal.engines.mysql.tokens import quote_name
from boreal.errors import Moved, ProcessFailed
from boreal.threads import in_thread
from compute_node.engines.mysql.replication.generated_columns import GeneratedColumns
from compute_node.engines.mysql.server.session import Session

_MAX_STATEMENT_BYTES: Final = 16 * 1024 * 1024
_SCHEMA: Final = "SELECT db FROM information_schema.processlist WHERE id = %s"


async def serve(listener: socket.socket, session: Session) -> NoReturn:
    """Answer the plugin on a listening socket. Raises Moved at a statement that must not run.

    The applier's wait is bounded by the plugin, and ends the reader too.
    """
    listener.setblocking(False)
    generated = GeneratedColumns(session)
    while True:
        connection, _ = await asyncio.get_running_loop().sock_accept(listener)
        request, answer = await asyncio.open_unix_connection(sock=connection)
        with closing(answer):
            try:
                reason = await _refusal(request, session, generated)
            except asyncio.IncompleteReadError:
                raise ProcessFailed("MySQL's applier ended within a request") from None
            if reason:
                answer.write(b"the reader takes its result from the volume")
                raise Moved(f"a statement {reason}, so this reader starts over from the volume")
            answer.write(b"yes")


async def _refusal(
    request: asyncio.StreamReader, session: Session, generated: GeneratedColumns
) -> str | None:
    character_set, *numbers = (await request.readuntil()).decode().split()
    applier, sql_mode, has_stopword_table, size_bytes = map(int, numbers)
    if size_bytes > _MAX_STATEMENT_BYTES:
        return "is too long to be checked"
    sql = await _decode(await request.readexactly(size_bytes), character_set, session)
    if generated.is_harmless(sql):
        return None
    if reason := await generated.refusal(sql):
        return reason
    if has_stopword_table:
        return "ran with innodb_ft_user_stopword_table"
    schema = "".join(name or "" for (name,) in await session.execute(_SCHEMA, (applier,)))
    # DDL commits under an exclusive lock, so the applier has committed all earlier changes to its
    # table and begun no later one.
    for hazard in await in_thread(hazards_of, sql, schema, sql_mode):
        if hazard.probe is None or await session.execute(hazard.probe):
            return f"on {hazard.table.quoted} {hazard.reason}" if hazard.table else hazard.reason
    return None


async def _decode(text: bytes, character_set: str, session: Session) -> str:
    """In some character sets, a character's second byte can look like a quote or a backslash."""
    if text.isascii() or character_set.startswith(("utf8", "binary")):
        return text.decode(errors="replace")
    convert = f"SELECT CONVERT(UNHEX(%s) USING {quote_name(character_set)})"
    ((sql,),) = await session.execute(convert, (text.hex(),))
    return sql or ""
