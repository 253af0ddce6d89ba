"""Goal: `boreal upgrade` replaces a cluster's pods by ones that run another build of the image.

Method: the manifests run on a real API server (installation.py), and all pods have an older build.
"""

import pytest

from boreal.engines.majors import DEFAULT
from tests.support.engine_builds import OLDER


def test_a_version_that_the_image_lacks_is_refused_with_the_remedy(k8s):
    for words in (("upgrade", "--to=17.2"), ("engines", "add", "17.2")):
        with pytest.raises(AssertionError, match="make image ENGINE_VERSIONS="):
            k8s.boreal(*words)


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
def test_a_single_instance_hands_over_to_a_temporary_reader(k8s):
    k8s.boreal("clone", "aged")
    try:
        k8s.query("aged-writer", "create table kept as select 42 as n")
        print(k8s.boreal("upgrade", "--cluster=aged", f"--to={OLDER}", "--allow-downgrade"))
        rows = k8s.query("aged-writer", "select n, current_setting('server_version') from kept")
        assert rows == [(42, OLDER)]
        assert list(k8s.pods("aged-db-")) == ["aged-db-1"]
    finally:
        k8s.catalog(lambda catalog: catalog.delete("aged"))
    k8s.wait_gone("aged")


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_main_moves_to_another_build_and_back(k8s):
    for version in (OLDER, DEFAULT.bundled):
        print(k8s.boreal("upgrade", f"--to={version}", "--allow-downgrade"))
        assert k8s.query("boreal-writer", "show server_version") == [(version,)]
        assert list(k8s.pods("db-")) == ["db-1"]
