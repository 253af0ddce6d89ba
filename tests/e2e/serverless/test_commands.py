"""Goal: the `boreal` command sets, shows and passes on a cluster's capacity.

Method: the commands on the shared fleet; the catalog and the instances' files say what they did.
"""

from __future__ import annotations

import pytest

from boreal.capacity import size_of
from boreal.client.capacity import range_of
from boreal.instance_size import read_size

pytestmark = pytest.mark.serverless


def test_up_gives_the_first_cluster_its_range(fleet):
    spec = fleet.entry().spec
    assert (str(range_of(spec)), spec.pause_after_s) == ("0.5:4", 0)
    assert [each.serverless for each in spec.instances] == [True]
    assert read_size(fleet.directory / "db-1") == size_of(4)
    assert not fleet.config.pending_capacity


def test_a_clone_takes_the_range_that_it_is_given(create):
    spec = create("given", "--capacity=1:2", verb="clone").entry().spec
    assert (str(range_of(spec)), spec.pause_after_s) == ("1:2", 0)
