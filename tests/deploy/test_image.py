"""Goal: deploy/prune.py removes nothing that Boreal uses, and the image stays small.

Method: in a container without a network, every module is imported, every binary is linked, and the
programs are run. What is loaded by name is compared with the source.
"""

import re

import pytest

from aws_api.wire.model import service
from boreal.engines.postgres.packaged_extensions import LIBRARIES
from deploy.prune import AWS_MODELS, UNUSED_WIDGETS
from tests.deploy.docker_engine import docker
from tests.deploy.image import REPOSITORY

pytestmark = pytest.mark.timeout(900, func_only=True)

_MAX_MB = 845
_INCOMPLETE_UPSTREAM = re.compile(r"\S+/(libecpg_compat|pgxml)\.so")
"""As packaged, the first has no search path, and the second (xml2) needs the system's libxslt."""
_WITH_THE_ENGINES_LIBPQ = re.compile(r"\S+/pg_cron_\d+(-\w+)?\.so")


def inside(image, program, *arguments):
    return docker("run", "--rm", "--network=none", f"--entrypoint={program}", image, *arguments)


def test_every_module_imports(image):
    packages = [each.parent for each in REPOSITORY.glob("*/__init__.py")]
    modules = [
        ".".join(file.relative_to(REPOSITORY).with_suffix("").parts).removesuffix(".__init__")
        for package in packages
        if package.name not in {"bench", "tests"}
        for file in package.rglob("*.py")
    ]
    for plugin in ("boreal.testing.plugin", "boreal.pytest_options"):  # only pytest loads them
        modules.remove(plugin)
    assert "warehouse.iceberg.parquet" in modules
    inside(image, "python3", "-c", "import sys; list(map(__import__, sys.argv[1:]))", *modules)


@pytest.mark.long
def test_every_binary_finds_its_libraries(image):
    # A wheel's own libraries, in NAME.libs, find each other through the module that loads them.
    binaries = r"-type f \( -name '*.so*' -o -path '*/bin/*' \) ! -path '*.libs/*'"
    said = inside(image, "sh", "-c", f"find /opt/boreal {binaries} -exec ldd {{}} + 2>&1; true")
    reports = re.split(r"\n(?=/)", said)
    assert any("bin/mysqld:" in report and "libstdc++" in report for report in reports)
    unresolved = [report for report in reports if "not found" in report]
    expected = (_INCOMPLETE_UPSTREAM, _WITH_THE_ENGINES_LIBPQ)
    assert [each for each in unresolved if not any(it.match(each) for it in expected)] == []


def test_the_engines_clients_run(image):
    postgres = "psql,pg_dump,pg_dumpall,pg_restore,pgbench"
    script = f"""
        cd /opt/boreal
        for each in {{postgresql{{,-17}}/bin/{{{postgres}}},mysql/bin/{{mysql,mysqldump}}}}; do
            $each --version
        done
        /opt/boreal/mysql/bin/mysql_tzinfo_to_sql /opt/boreal/postgresql/share/zoneinfo/UTC UTC
    """
    inside(image, "bash", "-ec", script)


def test_its_servers_load_the_packaged_extensions(image):
    script = f"""
        for home in /opt/boreal/engine/postgresql-*/lib/postgresql/*; do
            $home/bin/initdb --no-sync --pgdata=/tmp/data >/dev/null
            echo 'show shared_preload_libraries' | $home/bin/postgres --single -D /tmp/data \
                -c shared_preload_libraries={",".join(LIBRARIES)} postgres
            rm -r /tmp/data
        done
    """
    assert inside(image, "bash", "-ec", script).count("wal2json") >= 2


def test_it_has_the_manual(image):
    assert "boreal docs connecting#" in inside(image, "boreal", "docs", "--search", "drivers")


def test_it_stays_small(image):
    size_mb, _ = inside(image, "du", "-s", "--apparent-size", "-B1000000", "/opt/boreal").split()
    assert int(size_mb) < _MAX_MB, "remove what does not run, in deploy/prune.py"


def test_each_service_of_the_aws_api_keeps_its_model():
    source = (REPOSITORY / "aws_api" / "services.py").read_text()
    served = re.findall(r'^ +"([a-z-]+)": ', source, re.MULTILINE)
    assert "rds" in served
    assert {service(name).model.service_name for name in served} <= AWS_MODELS
    sources = "".join(each.read_text() for each in (REPOSITORY / "aws_api").rglob("*.py"))
    emulated = set(re.findall(r'emulator\.(?:call|stream)\(\s*"(\w+)"', sources))
    assert {"s3", "sqs"} <= emulated <= AWS_MODELS


def test_the_console_uses_no_pruned_widget():
    source = "".join(each.read_text() for each in (REPOSITORY / "boreal_console").rglob("*.py"))
    assert [widget for widget in UNUSED_WIDGETS if f"ui.{widget}" in source] == []


def test_it_has_auroras_locale_and_the_aws_cli(image):
    assert "en_US.utf8" in inside(image, "locale", "-a")
    aws = ("env", "AWS_EC2_METADATA_DISABLED=true", "aws", "--endpoint-url=http://127.0.0.1:1")
    assert "Engine" in inside(image, *aws, "rds", "create-db-cluster", "--generate-cli-skeleton")
