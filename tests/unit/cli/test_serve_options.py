"""`boreal serve` refuses bad options and variables before it creates anything."""

import pytest
from click.testing import CliRunner

from boreal.local import allocation, cluster
from boreal.local.exposure import Exposure
from boreal_cli.main import main


@pytest.mark.parametrize(
    ("variable", "value", "named"),
    [
        ("BOREAL_MASTER_PASSWORD", "short", "BOREAL_MASTER_PASSWORD"),
        ("BOREAL_MASTER_PASSWORD", "it's@a/secret", "BOREAL_MASTER_PASSWORD"),
        ("BOREAL_ACCESS_KEY_ID", "AKIAALONE", "BOREAL_SECRET_ACCESS_KEY"),
        ("BOREAL_SECRET_ACCESS_KEY", "lonely", "BOREAL_ACCESS_KEY_ID"),
        ("BOREAL_ADVERTISE", "db:5432", "--advertise"),
        ("BOREAL_INSTANCE_PORTS", "6001-6017", "--instance-ports"),
        ("BOREAL_INSTANCE_PORTS", "65535-65536", "--instance-ports"),
        ("BOREAL_INSTANCE_PORTS", "6002-6001", "--instance-ports"),
        ("BOREAL_HOST", "::", "--host"),
    ],
)
def test_a_bad_variable_is_named(variable, value, named, tmp_path):
    result = CliRunner().invoke(main, ["serve", f"--data-dir={tmp_path}"], env={variable: value})
    assert result.exit_code == 2
    assert named in result.output
    assert named.startswith("--") or value not in result.output
    assert not list(tmp_path.iterdir())


def test_only_an_exposed_fleet_stores_its_exposure(tmp_path):
    config = allocation.create(tmp_path, postgres_port=54320)
    assert config.fleet.exposure.external_addresses() == []
    exposed = config.with_fleet(exposure=Exposure(listen_host="0.0.0.0", advertised_host="db"))
    exposed.save()
    assert cluster.load(tmp_path) == exposed
