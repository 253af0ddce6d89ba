"""Goal: no verb ignores a remote control plane silently, and the manual lists the local ones.

Method: the command, on directories in which nothing runs.
"""

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from boreal.names import EXEC_CLUSTER_VARIABLE
from boreal_cli.local_verbs import LOCAL_VERBS
from boreal_cli.main import main
from tests.support.ports import free_ports

MANUAL = (Path(__file__).parents[3] / "docs" / "deployments.md").read_text()


def with_control_variable(data_dir, *words):
    variables = {
        "BOREAL_CONTROL": f"127.0.0.1:{free_ports(1)[0]}",
        "BOREAL_DATA_DIR": str(data_dir),
    }
    return CliRunner().invoke(main, words, env=variables)


def test_the_table_lists_exactly_the_local_verbs():
    cells = "".join(re.findall(r"^\| Verbs? ([^|]*)", MANUAL, re.MULTILINE))
    assert sorted(re.findall(r"`(.*?)`", cells)) == sorted(LOCAL_VERBS)
    assert LOCAL_VERBS.keys() <= main.commands.keys()


def test_a_local_verb_says_that_it_ignores_the_variable(tmp_path):
    assert "make compose-down" in with_control_variable(tmp_path, "down").stderr
    named = with_control_variable(tmp_path, "down", f"--data-dir={tmp_path}")
    assert "BOREAL_CONTROL" not in named.stderr


def test_down_of_one_cluster_does_not_become_that_of_the_fleet(config):
    result = with_control_variable(config.data_dir, "down", "--cluster=dev")
    assert "there is no cluster 'dev'" in result.stderr


@pytest.mark.parametrize(
    ("option", "chosen"), [((), "shop"), (("--cluster=dev",), "dev"), (("--data-dir={}",), None)]
)
def test_the_cluster_of_exec_is_the_default_unless_an_option_names_a_place(config, option, chosen):
    variables = {"BOREAL_DATA_DIR": str(config.data_dir), EXEC_CLUSTER_VARIABLE: "shop"}
    words = ["dsn", *(each.format(config.data_dir) for each in option)]
    result = CliRunner().invoke(main, words, env=variables)
    assert re.findall(r"there is no cluster '(\w+)'", result.stderr) == [chosen] * bool(chosen)
    assert chosen or f":{config.postgres_port}/" in result.stdout
