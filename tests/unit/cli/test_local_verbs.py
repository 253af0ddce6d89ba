"""Goal: no verb ignores a remote control plane silently, and the manual lists the local ones.

Method: the command, on directories in which nothing runs.
"""

import re
from pathlib import Path

from click.testing import CliRunner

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
