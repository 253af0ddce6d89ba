"""Goal: with the manual's helper, Active Record loads fixtures that refer to each other."""

import re
import subprocess
from pathlib import Path

import pytest

from compute_node.config import MASTER
from tests.support.prepared_postgres import prepared_postgres
from tests.support.services import only_if

MANUAL = Path(__file__).parents[3] / "docs" / "postgresql.md"
BOOT = """
require "active_record"
require "active_record/fixtures"
ActiveRecord.verify_foreign_keys_for_fixtures = true # Rails' default
ActiveRecord::Base.establish_connection(
  adapter: "postgresql", host: ARGV[0], username: ARGV[1], database: "postgres")
"""
LOAD = """
ActiveRecord::FixtureSet.create_fixtures(".", %w[hens eggs])
print ActiveRecord::Base.connection.select_value("show session_replication_role")
"""


@pytest.mark.long
@only_if(
    any(Path("/usr/share/rubygems-integration/all/gems").glob("activerecord-[7-9]*")),
    "needs Debian 13's ruby-activerecord and ruby-pg",
)
def test_fixtures_with_foreign_keys(tmp_path):
    def load(helper):
        command = ["ruby", "-e", BOOT + helper + LOAD, server.socket_directory, MASTER]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    for table in ("hens", "eggs"):
        (tmp_path / f"{table}.yml").write_text("first: {id: 1}")
    with prepared_postgres() as server, server.connect(user=MASTER) as session:
        session.execute(
            "create table hens (id int primary key);"
            "create table eggs (id int primary key references hens);"
            "alter table hens add foreign key (id) references eggs"
        )
        assert "permission denied" in load("").stderr
        done = load(re.search(r"```ruby\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1])
        assert done.stdout == "origin", done.stderr
        assert session.execute("select id from hens natural join eggs").fetchall() == [(1,)]
