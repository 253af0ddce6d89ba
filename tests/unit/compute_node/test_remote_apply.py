"""A remote_apply commit waits for exactly the readers that serve. Examples and properties."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from boreal.types import InstanceName, Lsn
from compute_node.engines.live_wal.remote_apply import SILENT_S, STUCK_S, RemoteApply

ONE, TWO = InstanceName("db-2"), InstanceName("db-3")


def hear(
    applied: RemoteApply,
    name: InstanceName,
    replay: int,
    *,
    durable: int,
    now: float = 0.0,
    lag_s: float = 0.0,
) -> None:
    applied.hear(name, Lsn(replay), lag_s=lag_s, durable=Lsn(durable), now=now)


def test_without_a_reader_what_is_durable_is_applied() -> None:
    assert RemoteApply().upto(Lsn(700), 0.0) == 700


def test_the_least_of_the_readers_counts() -> None:
    applied = RemoteApply()
    hear(applied, ONE, 100, durable=100)
    hear(applied, TWO, 100, durable=100)
    hear(applied, ONE, 300, durable=300)
    assert applied.upto(Lsn(300), 0.0) == 100
    hear(applied, TWO, 250, durable=300)
    assert applied.upto(Lsn(300), 0.0) == 250


def test_a_reader_that_joins_holds_nobody_up_before_it_serves() -> None:
    applied = RemoteApply()
    hear(applied, ONE, 0, durable=100)
    hear(applied, ONE, 60, durable=200)
    assert applied.upto(Lsn(200), 0.0) == 200
    hear(applied, ONE, 100, durable=200)  # all there was when it came
    assert applied.upto(Lsn(200), 0.0) == 100


def test_a_lost_reader_is_waited_for_three_seconds_and_then_has_to_catch_up() -> None:
    applied = RemoteApply()
    hear(applied, ONE, 100, durable=100)
    assert applied.upto(Lsn(200), SILENT_S) == 100
    assert applied.upto(Lsn(200), SILENT_S + 0.1) == 200
    hear(applied, ONE, 150, durable=200, now=10.0)
    assert applied.upto(Lsn(200), 10.0) == 200
    hear(applied, ONE, 200, durable=300, now=10.1)
    assert applied.upto(Lsn(300), 10.1) == 200


def test_a_reader_whose_replay_is_stuck_is_not_waited_for_for_ever() -> None:
    applied = RemoteApply()
    hear(applied, ONE, 100, durable=100)
    hear(applied, ONE, 100, durable=200, lag_s=STUCK_S)
    assert applied.upto(Lsn(200), 0.0) == 100
    hear(applied, ONE, 100, durable=300, lag_s=STUCK_S + 0.1)
    assert applied.upto(Lsn(300), 0.0) == 300
    hear(applied, ONE, 250, durable=400, lag_s=1.0)  # it goes on, and is not yet where it was
    assert applied.upto(Lsn(400), 0.0) == 400
    hear(applied, ONE, 300, durable=400)
    assert applied.upto(Lsn(400), 0.0) == 300


_REPORT = st.tuples(
    st.sampled_from([ONE, TWO]), st.integers(0, 50), st.integers(0, 40), st.floats(0, 5)
)


@given(st.lists(_REPORT))
def test_nothing_is_applied_that_a_reader_in_service_lacks(
    reports: list[tuple[InstanceName, int, int, float]],
) -> None:
    applied, durable, now = RemoteApply(), 100, 0.0
    replay = {ONE: 100, TWO: 100}
    heard: dict[InstanceName, float] = {}
    for name in replay:
        hear(applied, name, 100, durable=100, now=now)
        heard[name] = now
    for name, written, replayed, passed_s in reports:
        durable, now = durable + written, now + passed_s
        in_service = [each for each, at in heard.items() if now - at <= SILENT_S]
        upto = applied.upto(Lsn(durable), now)
        assert upto == min([durable, *(replay[each] for each in in_service)])
        heard = {each: heard[each] for each in in_service}
        if name in heard:
            replay[name] = min(durable, replay[name] + replayed)
            heard[name] = now
            hear(applied, name, replay[name], durable=durable, now=now)
