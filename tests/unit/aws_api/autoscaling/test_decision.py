"""Goal: target tracking keeps its bounds, obeys every policy, and does not flap.

Method: examples, and properties of seeded random situations. In the closed loop, the alarms are
what the average per reader makes them, or lag behind the last change.
"""

import random
from dataclasses import replace

import pytest

from aws_api.autoscaling.decision import (
    LOW_SHARE,
    Load,
    Obstacle,
    Signal,
    Situation,
    Trigger,
    decide,
)


def situation(readers, **more):
    usual = {"removable": readers, "room": 15 - readers, "minimum": 1, "maximum": 15}
    return Situation(readers=readers, **usual | more)


def measured(total, readers, target=50, **more):
    average = total / readers
    return Signal(
        policy=f"to-{target}",
        target=target,
        high=Trigger.MEASURED if average > target else Trigger.NONE,
        low=Trigger.MEASURED if average < target * LOW_SHARE else Trigger.NONE,
        load=Load(mean=total, peak=total, reporting=readers),
        **more,
    )


def random_case(rng):
    readers, minimum = rng.randint(0, 15), rng.randint(0, 6)
    now = Situation(
        readers=readers,
        removable=rng.randint(0, readers),
        room=rng.randint(0, 15 - readers),
        minimum=minimum,
        maximum=rng.randint(minimum, 15),
        out_suspended=rng.random() < 0.2,
        in_suspended=rng.random() < 0.2,
        since_out_s=rng.choice([0, 1000]),
        before_out=rng.randint(0, readers),
        since_change_s=rng.choice([0, 1000, 1000]),
    )
    total = rng.choice([0, rng.uniform(0, 900), 1e308])
    signals = [
        Signal(
            policy=name,
            target=rng.choice([1e-300, 50, 70]),
            out_cooldown_s=300,
            in_cooldown_s=300,
            scales_in=rng.random() < 0.8,
            high=rng.choice([*Trigger, *[Trigger.NONE] * 4]),
            low=rng.choice(list(Trigger)),
            load=rng.choice([None, Load(mean=total, peak=total, reporting=rng.randint(1, 15))]),
        )
        for name in "ab"[: rng.randint(0, 2)]
    ]
    return now, signals


def test_every_decision_keeps_the_bounds_and_has_a_cause():
    rng, seen = random.Random(1), set()
    for now, signals in (random_case(rng) for _ in range(3000)):
        decision = decide(now, signals)
        change, voting = decision.readers - now.readers, [x for x in signals if x.scales_in]
        seen.add((change > 0, change < 0, bool(decision.policy)))
        assert -now.removable <= change <= now.room
        assert not (change and decision.obstacle)
        assert decision.readers >= min(now.minimum, now.readers + now.room)
        assert decision.readers <= max(now.maximum, now.readers - now.removable)
        if change > 0 and now.readers >= now.minimum:
            assert not now.out_suspended
            assert any(each.high is not Trigger.NONE for each in signals)
        if change < 0 and now.readers <= now.maximum:
            assert voting
            assert not now.in_suspended
            assert now.since_change_s >= 300
            assert all(each.high is Trigger.NONE for each in signals)
            for each in (x for x in voting if x.low is not Trigger.BY_HAND):
                assert each.low is Trigger.MEASURED
                assert each.load.reporting >= now.readers
    assert len(seen) == 6


def test_a_steady_load_changes_the_readers_once_even_if_the_alarms_lag():
    rng = random.Random(2)
    for _ in range(1000):
        first = rng.randint(1, 15)
        policies = [
            (rng.uniform(0, 600), rng.uniform(20, 90), rng.random() < 0.8) for _ in range(2)
        ]

        def signals(readers, policies=policies):
            return [measured(total, readers, to, scales_in=on) for total, to, on in policies]

        second = decide(situation(first), signals(first)).readers
        assert all(total / second <= to for total, to, _ in policies) or second == 15
        assert decide(situation(second), signals(first)).readers == second
        assert decide(situation(second), signals(second)).readers == second


@pytest.mark.parametrize(
    ("now", "signals", "readers", "obstacle"),
    [
        (situation(2), [measured(180, 2)], 4, None),
        (situation(2), [measured(180, 2), measured(0, 2, 10)], 4, None),
        (situation(4), [measured(40, 4)], 1, None),
        (situation(4), [measured(40, 4), measured(25, 4, 10)], 3, None),
        (situation(4), [measured(40, 4), measured(38, 4, 10)], 4, None),
        (situation(4), [measured(40, 4), measured(20, 4, 10, scales_in=False)], 2, None),
        (situation(4, removable=1), [measured(0, 4)], 3, None),
        (situation(4, removable=0), [measured(0, 4)], 4, Obstacle.AT_MINIMUM),
        (situation(2), [measured(80, 2)], 2, Obstacle.FLAPPING),
        (situation(15), [measured(1500, 15)], 15, Obstacle.AT_MAXIMUM),
        (situation(2), [replace(measured(0, 2), high=Trigger.BY_HAND)], 3, None),
        (situation(2), [replace(measured(95, 2), low=Trigger.BY_HAND)], 1, None),
        (situation(2), [replace(measured(0, 2), load=None)], 2, None),
    ],
)
def test_examples(now, signals, readers, obstacle):
    decision = decide(now, signals)
    assert (decision.readers, decision.obstacle) == (readers, obstacle)


def test_during_the_cooldown_only_a_larger_step_is_taken():
    now = situation(4, since_out_s=299, before_out=2)
    assert decide(now, [measured(360, 4, out_cooldown_s=300)]).readers == 4
    assert decide(now, [measured(480, 4, out_cooldown_s=300)]).readers == 5
    assert decide(now, [measured(360, 4, out_cooldown_s=299)]).readers == 8
