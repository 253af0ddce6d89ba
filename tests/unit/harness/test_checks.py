"""Goal: the checks that other tests rely on can fail.

Method: each is given what it must not accept.
"""

import psycopg
import pytest

from tests.support.incidents import FleetLogs
from tests.support.sql import is_connection_error
from tests.support.waiting import until

RESTART = '{"name": "db-1", "event": "started again", "level": "info"}\n'
TRACEBACK = 'Traceback (most recent call last):\n  File "x.py", line 1\n{}\n'


@pytest.mark.parametrize("value", [[], "", 0, None, False])
def test_a_false_value_ends_no_wait(value):
    with pytest.raises(AssertionError) as timeout:
        until(lambda: value, timeout_s=0)
    assert f"the last value was {value!r}" in str(timeout.value)


def test_an_unevaluated_condition_is_refused():
    with pytest.raises(TypeError):
        until(lambda: (each for each in ()))


def test_a_failed_page_read_is_no_connection_error():
    assert is_connection_error(psycopg.errors.AdminShutdown())
    assert not is_connection_error(psycopg.errors.IoError())


@pytest.fixture
def log(tmp_path):
    path = tmp_path / "clusters" / "dev" / "logs" / "db-1.log"
    path.parent.mkdir(parents=True)
    return path


def test_only_undeclared_incidents_are_reported_even_from_a_deleted_log(tmp_path, log):
    logs = FleetLogs()
    with logs.watching(tmp_path):
        logs.expect("traceback", matching="OSError")
        log.write_text("".join(map(TRACEBACK.format, ("OSError", "KeyError"))) + "PANIC:  x\n")
    log.unlink()
    found = [(each.kind, each.text.splitlines()[-1]) for each in logs.end_test()]
    assert found == [("traceback", "KeyError"), ("panic", "PANIC:  x")]
    assert logs.copy_to(tmp_path / "kept")
    assert "KeyError" in (tmp_path / "kept" / "dev" / "db-1.log").read_text()


def test_a_declaration_expires(tmp_path, log):
    now = 0
    logs = FleetLogs(lambda: now)
    with logs.watching(tmp_path):
        logs.expect("restart")
        log.write_text(RESTART)
        assert logs.end_test() == []
        now = 60
        logs.begin_test()
        log.write_text(RESTART * 2)
        assert [each.kind for each in logs.end_test()] == ["restart"]
