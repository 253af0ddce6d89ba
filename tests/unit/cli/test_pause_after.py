"""Goal: --pause-after is applied or refused, and never dropped.

Method: the pure choice, for each runtime. (The command on Kubernetes: tests/kubernetes.)
"""

import pytest

from boreal.errors import BadUsage
from boreal.operations.pausing import choose_pause_after_s
from boreal.rpc.generated.catalog_pb2 import ClusterSpec


@pytest.mark.parametrize("runtime", ["local", "docker", "kubernetes"])
def test_a_runtime_that_pauses_gets_the_time(runtime):
    assert choose_pause_after_s(ClusterSpec(), runtime, 60) == 60
    assert choose_pause_after_s(ClusterSpec(capacity={"max_acu": 4}), runtime, None) == 300


def test_it_is_refused_without_a_runtime():
    with pytest.raises(BadUsage, match="leave out --pause-after"):
        choose_pause_after_s(ClusterSpec(), "", 300)


@pytest.mark.parametrize(
    ("runtime", "default_s"), [("local", 300), ("docker", 0), ("kubernetes", 0), ("", 0)]
)
def test_the_default_and_never_are_accepted_everywhere(runtime, default_s):
    assert choose_pause_after_s(ClusterSpec(), runtime, None) == default_s
    assert choose_pause_after_s(ClusterSpec(), runtime, 0) == 0
