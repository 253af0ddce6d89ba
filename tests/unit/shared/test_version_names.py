"""Goal: version names are distinguished from directories, and `+postgis` is never ignored."""

import pytest

from boreal.engines import POSTGRES
from boreal.engines.versions import check_tested, chosen_major, is_version
from boreal.errors import BadUsage


def test_only_a_minor_version_of_postgres_can_have_postgis():
    names = ("18.6", "18.6+postgis", "18+postgis", "8.4.2+postgis", "+postgis", "18.6+other")
    assert [*filter(is_version, names)] == ["18.6", "18.6+postgis"]


def test_postgis_hides_no_untested_version():
    with pytest.raises(BadUsage, match="is newer than"):
        check_tested(POSTGRES, "18.99+postgis")


def test_the_option_for_the_major_takes_only_a_whole_build_with_postgis():
    assert chosen_major(POSTGRES, "17.10+postgis") == 17
    with pytest.raises(BadUsage, match=r"such as .*\.\d+\+postgis"):
        chosen_major(POSTGRES, "17+postgis")
