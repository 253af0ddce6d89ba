"""Goal: all that a server logs through a spool is stored, encrypted, and its memory is freed.

Method: a shell stands for the server.
"""

from __future__ import annotations

import os
import secrets
from types import SimpleNamespace

from boreal.security.encryption import Keys
from boreal.security.log_key import LogKey
from compute_node import log_spool
from compute_node.server_logs import POSTGRESQL, ServerLog, Tail
from tests.support.leaks import files_with


async def test_a_servers_last_words_are_read_across_a_rotation(tmp_path, capsys):
    async def run(script):
        command = ["sh", "-c", script, "sh", log_spool.written_path(config, POSTGRESQL)]
        server = log_spool.start_server(
            config, [POSTGRESQL], command, pass_fds=(), env=os.environ, cwd=tmp_path
        )
        assert await server.exited() == 0

    (tmp_path / "key").write_text(secrets.token_hex(32))
    (key := LogKey.in_directory(tmp_path)).store(Keys(file=tmp_path / "key"))
    config = SimpleNamespace(log_key=key, log_dir=tmp_path / "logs", run_dir=tmp_path / "run")
    config.log_dir.mkdir()
    config.run_dir.mkdir()
    log = ServerLog(config.log_dir, POSTGRESQL, key=LogKey(key.file))
    await run('echo 2020-01-01 00:00:00 UTC zebrafinch >>"$1"; echo PANIC >&2')
    assert capsys.readouterr().err == "PANIC\n"
    assert await log.rotate_if_due()
    await run('seq 100000 >>"$1"')
    first, second = log.files()
    assert Tail(log, 0).read(1000).data == b"2020-01-01 00:00:00 UTC zebrafinch\n"
    assert first.size_bytes == 35
    numbers = log.read(second.position, 1 << 20).data.split()
    assert numbers == [b"%d" % n for n in range(1, 100001)]
    assert files_with(config.log_dir, "zebrafinch") == []


def test_a_drained_spool_holds_no_memory():
    delivered = []
    spool = log_spool.Spool(delivered.append)
    try:
        for _ in range(3):
            os.write(spool.descriptor, b"line\n" * 200_001)
            spool.drain()
        assert os.fstat(spool.descriptor).st_blocks * 512 <= 1 << 16
        assert b"".join(delivered) == b"line\n" * 600_003
    finally:
        os.close(spool.descriptor)
