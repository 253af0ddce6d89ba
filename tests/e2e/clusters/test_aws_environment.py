"""Goal: with Boreal's variables, AWS's clients sign with its key and reach it, and nothing else.

Method: a shell has every setting that could lead elsewhere. The environment that `aws-env`, `exec`
or an aws.env makes of it is given to the clients in a network namespace with only loopback. There
a recorder has the API's port, and a name server notes each look-up, also that of the proxy.
"""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from boreal.testing.aws import start_api
from tests.support import aws_recorder
from tests.support.aws_account import Account
from tests.support.name_sandbox import opened_sandbox
from tests.support.waiting import TIMEOUT_S

BIN = Path(sys.executable).parent
ELSEWHERE = "http://elsewhere.test"
PROFILE = """
aws_access_key_id = USERS
aws_secret_access_key = users
services = own
ignore_configured_endpoint_urls = true
use_fips_endpoint = true
use_dualstack_endpoint = true
"""
WAYS = {
    "aws-env": 'eval "$(boreal aws-env)"; env -0',
    "unquoted": "eval $(boreal aws-env); env -0",
    "exec": "boreal exec -- env -0",
    "aws.env": 'cp "$BOREAL_DATA_DIR/aws/access-keys.json" .; '
    'boreal aws-keys . --url "$URL" --authority config; . ./aws.env; env -0',
}
IN_US_EAST_1 = (BIN / "aws", "rds", "describe-db-clusters", "--region=us-east-1")
AT_EACH_FIXED_HOST = """
from contextlib import suppress
from awscli.customizations.overridesslcommonname import SSL_COMMON_NAMES
from botocore.exceptions import ClientError
from botocore.session import Session

CALLS = {"sqs": "list_queues", "emr": "list_clusters", "health": "describe_events"}
session = Session()
for service, hosts in SSL_COMMON_NAMES.items():
    for region, host in hosts.items():
        client = session.create_client(service, region, endpoint_url=f"https://{host}")
        with suppress(ClientError):
            getattr(client, CALLS.get(service, "describe_db_clusters"))()
print("all answered")
"""


@pytest.fixture(scope="module")
def sandbox(tmp_path_factory):
    with opened_sandbox(tmp_path_factory.mktemp("names")) as opened:
        yield opened


@pytest.fixture(scope="module")
def api(cluster):
    return Account(cluster.boreal("aws-env")).variables


@pytest.fixture
def environment_after(cluster, api, tmp_path):
    (tmp_path / "config").write_text(
        f"[default]{PROFILE}[profile work]{PROFILE}"
        f"[services own]\nrds =\n  endpoint_url = {ELSEWHERE}\n"
    )
    shell = {
        **{name: value for name, value in os.environ.items() if name.lower() != "no_proxy"},
        **dict.fromkeys(("http_proxy", "https_proxy"), "http://proxy.test:3128"),
        **dict.fromkeys(("AWS_PROFILE", "AWS_DEFAULT_PROFILE"), "work"),
        **dict.fromkeys(("AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN"), "users"),
        **dict.fromkeys(("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "AWS_USE_FIPS_ENDPOINT"), "true"),
        **dict.fromkeys(("AWS_ENDPOINT_URL_RDS", "AWS_ENDPOINT_URL_S3"), ELSEWHERE),
        **dict.fromkeys(("AWS_CONFIG_FILE", "AWS_CA_BUNDLE"), str(tmp_path / "config")),
        "AWS_CREDENTIAL_EXPIRATION": "2020-01-01T00:00:00Z",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_MAX_ATTEMPTS": "1",
        "NO_PROXY": "intranet.test",
        "BOREAL_DATA_DIR": str(cluster.config.data_dir),
        "PATH": f"{BIN}:{os.environ['PATH']}",
        "URL": api["AWS_ENDPOINT_URL"],
    }

    def run(script):
        printed = subprocess.check_output(
            ["sh", "-euc", script], cwd=tmp_path, env=shell, text=True, timeout=TIMEOUT_S
        )
        return dict(each.split("=", 1) for each in printed.split("\0")[:-1])

    return run


@pytest.fixture
def call(sandbox, api):
    def run(variables, *command):
        """Return who signed the requests to the API's port, and the command's output."""
        port = urlsplit(api["AWS_ENDPOINT_URL"]).port
        words = map(str, (sys.executable, aws_recorder.__file__, port, *command))
        seen = sandbox.run(*words, **variables | {"LD_PRELOAD": ""})
        assert seen.leaked == [], seen.errors
        return json.loads(seen.output), seen.errors

    return run


@pytest.mark.parametrize("way", WAYS)
def test_the_cli_reaches_boreal_with_its_key(way, environment_after, call, api):
    variables = environment_after(WAYS[way])
    for command in (IN_US_EAST_1, IN_US_EAST_1[:-1]):
        signers, output = call(variables, *command)
        assert signers == [[api["AWS_ACCESS_KEY_ID"], None]], output
    # The JavaScript SDK would prefer a profile to the key.
    assert not {"AWS_PROFILE", "AWS_DEFAULT_PROFILE"} & variables.keys()
    assert variables["AWS_PROFILE_FOR_BOREAL_ARCHIVE"] == "work"
    assert variables["AWS_ENDPOINT_URL_S3"] == ELSEWHERE
    assert "intranet.test" in variables["no_proxy"].split(",")


def test_the_variables_of_boreal_testing_outrank_a_shell(cluster, environment_after, call, api):
    shell, aws = environment_after("env -0"), start_api(cluster.config)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in shell.items():
            patch.setenv(name, value)
        variables = shell | aws.environment
    signers, output = call(variables, *IN_US_EAST_1)
    assert signers == [[api["AWS_ACCESS_KEY_ID"], None]], output
    assert variables["AWS_ENDPOINT_URL_RDS"] == aws.endpoint_url


def test_no_fixed_host_of_the_cli_is_called(environment_after, call):
    _, output = call(environment_after(WAYS["aws-env"]), sys.executable, "-c", AT_EACH_FIXED_HOST)
    assert output == "all answered\n"


def test_a_shell_that_outlives_its_fleet_does_not_call_aws(environment_after, call):
    variables = environment_after(WAYS["aws-env"])
    shutil.rmtree(variables["AWS_DATA_PATH"].partition(":")[0])
    signers, output = call(variables, *IN_US_EAST_1)
    assert signers == []
    assert "Evaluate `boreal aws-env` again" in output
