"""Goal: an import's check names the source's settings that the new cluster will not have.

Method: a stock source, against the defaults of a cluster of each version.
"""

from __future__ import annotations

from boreal.engines import majors
from data_import.kinds import check_settings
from data_import.mysql.live import LiveMysql
from data_import.source import Checked, Method


def differing(source, version):
    live = LiveMysql(f"mysql://boreal_replication:secret@127.0.0.1:{source.port}", None)
    checked = Checked(source=live, method=Method.LOGICAL, findings=())
    found = check_settings(checked, majors.ORIGINAL, version)
    return {each.partition("=")[0] for finding in found for each in finding.objects}


def test_the_check_compares_with_the_new_clusters_own_defaults(source):
    assert differing(source, "") == {"sql_mode", "require_secure_transport"}
    source.run("set global sql_mode = ''")
    try:
        assert differing(source, "3.08.2") == set()
    finally:
        source.run("set global sql_mode = default")
