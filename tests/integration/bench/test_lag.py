"""Goal: lag is the age of the oldest commit that a reader lacks. Method: hand-written times."""

from __future__ import annotations

from bench.lag import Lag, Look, PgbenchSummary, lag_s, parse_written


def test_the_gaps_between_commits_are_not_lag() -> None:
    commits_s = [10.0, 20.0, 30.0]
    assert lag_s(Look(replayed_s=10.1, now_s=19), commits_s) == 0
    assert lag_s(Look(replayed_s=10.1, now_s=35), commits_s) == 15
    assert lag_s(Look(replayed_s=0, now_s=12), commits_s) == 2
    assert lag_s(Look(replayed_s=30.1, now_s=99), commits_s) == 0


def test_lag_of_commits() -> None:
    lag = Lag.of([n / 1000 for n in range(1, 101)], 500)
    assert (lag.commits, lag.p50_ms, lag.p99_ms, lag.worst_ms) == (100, 50, 99, 100)


def test_what_pgbench_says_at_a_rate() -> None:
    written = parse_written(
        "number of transactions actually processed: 3000\n"
        "number of failed transactions: 0 (0.000%)\n"
        "latency average = 7.250 ms\n"
        "rate limit schedule lag: avg 3.250 (max 61.600) ms\n"
        "tps = 998.5 (without initial connection time)\n"
    )
    assert written == PgbenchSummary(commits=3000, tps=998.5, commit_ms=4.0, late_ms=3.25)
