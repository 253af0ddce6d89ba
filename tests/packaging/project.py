"""A user's project, whose packages have the names of Boreal's, and a run of Boreal in it."""

import shutil
from dataclasses import dataclass
from pathlib import Path

from boreal_launcher import PRIVATE_PACKAGES
from tests.packaging.installing import give_away, run
from tests.support.ports import free_ports

FILES = {
    # With a list of packages, setuptools makes an editable install by a finder, not by a path.
    "own/pyproject.toml": f"""
[project]
name = "shop"
version = "1"
[tool.setuptools]
packages = {list(PRIVATE_PACKAGES)}
""",
    **{f"own/{name}/__init__.py": "" for name in PRIVATE_PACKAGES},
    **{f"own/{name}/orders.py": "" for name in PRIVATE_PACKAGES},
    **{f"namespaces/{name}/orders.py": "" for name in PRIVATE_PACKAGES},
    "pytest.ini": "",  # else pytest could take the file that `run_own_tests` leaves above it
    "killed.yaml": """
cluster: {readers: 0}
duration: 5s
workloads: {ledger: {clients: 4, rate: 200}}
faults: [{at: 1s, kill: sn-1}]
expectations: [nothing-lost]
""",
    "checks/conftest.py": """
import psycopg, pytest

pytest_plugins = ["boreal.testing"]

@pytest.fixture(scope="session")
def boreal_prepare():
    def migrate(dsn):
        with psycopg.connect(dsn) as connection:
            connection.execute("create table orders (id int)")

    return migrate
""",
    "checks/test_orders.py": """
import boto3, psycopg

def test_the_data_api(boreal_aws, boreal_database):
    data = boto3.client("rds-data")
    data.execute_statement(sql="insert into orders values (7)", **boreal_aws.data_api_options)
    with psycopg.connect(boreal_database) as connection:
        assert connection.execute("table orders").fetchall() == [(7,)]
""",
    "checks/test_own.py": "def test_own_package():\n    import warehouse.orders\n",
}


@dataclass(frozen=True)
class Project:
    """It is in the home of an ordinary user, and has the virtual environment `venv` there."""

    user: dict
    """The options of subprocess that run a program as that user."""

    @classmethod
    def create(cls, user, python):
        """Replace the former project. The user's caches stay."""
        project = cls(user)
        for former in (project.directory, user["cwd"] / "venv"):  # root may have run its Python
            shutil.rmtree(former, ignore_errors=True)
        for name, text in FILES.items():
            (project.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (project.directory / name).write_text(text)
        give_away(project.directory)
        run("uv", "venv", f"--python={python}", "venv", **user)
        return project

    @property
    def directory(self) -> Path:
        return self.user["cwd"] / "project"

    def with_variables(self, **variables):
        return Project(self.user | {"env": self.user["env"] | variables})

    def run(self, *command):
        return run(*command, **self.user | {"cwd": self.directory})

    def install(self, *arguments):
        self.run("uv", "pip", "install", f"--python={self.user['cwd'] / 'venv'}", *arguments)

    def up(self):
        writer, reader = free_ports(2)
        ports = (f"--port={writer}", f"--reader-port={reader}")
        self.run("boreal", "up", "--postgres=bundled", *ports)

    def delete_fleet(self):
        self.run("boreal", "delete", "--yes")

    def use_boreal(self, *test_files):
        """Run a fleet, these tests of the project on it, and an experiment."""
        try:
            self.up()
            assert f"{len(test_files)} passed" in self.run("pytest", *test_files)
            self.run("boreal", "verify")  # the only command with workers of multiprocessing
        finally:
            self.delete_fleet()
        self.run("boreal", "experiment", "run", "killed.yaml")
