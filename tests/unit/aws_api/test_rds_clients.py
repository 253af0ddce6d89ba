"""Goal: answers have what AWS always sends, and values that AWS does not know are refused.

Method: the handlers on an in-memory catalog. The fields come from the examples of AWS's CLI.
"""

import re
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path

import pytest
from cryptography import x509

from boreal.security import certificates
from tests.support.aws_api.fake_control import ENGINE

APP = {"DBClusterIdentifier": "app"}
ONE = {"DBInstanceIdentifier": "one"}
INSTANCE = {**APP, **ONE, **ENGINE, "DBInstanceClass": "db.r6g.large"}
_NEED_A_RUNTIME = {"Endpoint", "ReaderEndpoint", "Port"}


@pytest.fixture(autouse=True)
def _app(rds):
    rds.create("app", DatabaseName="orders")
    rds.catalog.entries["app"].state.volume_id = ""  # no writer has started


def fields_in_example(command):
    """The members of the resource in the command's first example."""
    examples = Path(find_spec("awscli").origin).with_name("examples")
    output = (examples / "rds" / f"{command}.rst").read_text().split("Output::")[1]
    return set(re.findall(r'^ {12}"(\w+)":', output, re.MULTILINE))


def test_new_resources_have_the_fields_of_awss_examples(rds):
    instance = rds("CreateDBInstance", **INSTANCE)["DBInstance"]
    assert fields_in_example("create-db-instance") - instance.keys() == set()
    assert instance["OptionGroupMemberships"] == [
        {"OptionGroupName": "default:aurora-postgresql-17", "Status": "in-sync"}
    ]
    assert (instance["DBName"], instance["AvailabilityZone"]) == ("orders", "us-west-2a")
    missing = fields_in_example("create-db-cluster") - rds.cluster("app").keys()
    assert missing <= {*_NEED_A_RUNTIME, "ServerlessV2PlatformVersion"}


def test_options_without_an_effect_are_recorded(rds):
    given = {"AvailabilityZone": "us-west-2d", "CACertificateIdentifier": "rds-ca-ecc384-g1"}
    rds("CreateDBInstance", **INSTANCE, **given, PubliclyAccessible=True)
    assert rds.instances()["one"].items() >= {**given, "PubliclyAccessible": True}.items()


@pytest.mark.parametrize(
    ("asked", "zone", "shown"),
    [
        ({}, "b", "us-west-2b"),
        ({}, "eu-west-1c", "eu-west-1c"),
        ({}, "", None),
        ({"AvailabilityZone": "us-west-2a"}, "b", "us-west-2b"),
        ({"AvailabilityZone": "us-west-2a"}, "", "us-west-2a"),
        ({"AvailabilityZone": "us-west-2e"}, "b", "us-west-2e"),
    ],
)
def test_an_instance_on_kubernetes_has_the_zone_of_its_pod(rds, asked, zone, shown):
    rds("CreateDBInstance", **INSTANCE, **asked)
    rds("CreateDBInstance", **INSTANCE | {"DBInstanceIdentifier": "two"})
    entry = rds.catalog.entries["app"]
    entry.state.placement.schedules_zones = True
    for instance, its_zone in zip(entry.spec.instances, (zone, "b"), strict=True):
        entry.state.placement.instances[instance.name].zone = its_zone
    assert rds.instances()["one"].get("AvailabilityZone") == shown
    assert rds.cluster("app")["MultiAZ"] == (zone == "eu-west-1c")


def test_unknown_zones_and_certificates_are_refused(rds):
    zones = {"AvailabilityZones": ["us-west-2a", "mars-1a"]}
    assert "mars-1a" in rds.refusal("CreateDBCluster", DBClusterIdentifier="b", **zones).message
    assert "us-west-2a" in rds.refusal("CreateDBInstance", **INSTANCE, AvailabilityZone="a").message
    refused = rds.refusal("CreateDBInstance", **INSTANCE, CACertificateIdentifier="nonsense")
    assert refused.code == "CertificateNotFoundFault"
    assert not rds.instances()


def test_certificates_describe_the_fleets_authority(rds, tmp_path):
    assert rds("DescribeCertificates")["Certificates"] == []
    certificates.issue(tmp_path / "tls", ["aws"])
    authority = tmp_path / "tls" / "ca.crt"
    rds.context.deployment = replace(rds.context.deployment, authority=authority)
    listed = rds("DescribeCertificates")
    default = {"CertificateIdentifier": listed["DefaultCertificateForNewLaunches"]}
    (found,) = rds("DescribeCertificates", **default)["Certificates"]
    assert found in listed["Certificates"]
    ends_at = x509.load_pem_x509_certificate(authority.read_bytes()).not_valid_after_utc
    assert found["ValidTill"] == ends_at
    assert rds.refusal("DescribeCertificates", CertificateIdentifier="x").code.startswith("Cert")
