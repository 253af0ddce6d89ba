"""Goal: a command that a message advises selects the cluster and the fleet that it is about.

Method: the pure function, and its lists of verbs against the command's own options.
"""

import click
import pytest

from boreal.system.advice import CLUSTER_VERBS, WITHOUT_DATA_DIR, Selection
from boreal_cli.main import main

SHOP = Selection(cluster="shop", data_dir="/my fleet")
BOTH = "--data-dir '/my fleet' --cluster shop"


@pytest.mark.parametrize(
    ("command", "completed"),
    [
        ("settings a=0", f"settings a=0 {BOTH}"),
        ("blue-green delete --with-green", f"blue-green delete --with-green {BOTH}"),
        ("psql -- -f FILE", f"psql {BOTH} -- -f FILE"),
        ("logs db-1 --cluster other", "logs db-1 --cluster other --data-dir '/my fleet'"),
        ("restart control", "restart control --data-dir '/my fleet'"),
        ("down", "down --data-dir '/my fleet'"),
        ("drop shop", "drop shop --data-dir '/my fleet'"),
        ("status --data-dir /other", "status --data-dir /other"),
        ("docs settings", "docs settings"),
    ],
)
def test_a_command_gets_the_options_that_it_takes_and_lacks(command, completed):
    text = SHOP.complete(f"See `boreal {command}`, or `make up`.")
    assert text == SHOP.complete(text) == f"See `boreal {completed}`, or `make up`."


def test_the_defaults_need_no_option():
    assert Selection(cluster="main").complete("`boreal status`") == "`boreal status`"


def options_by_verb(command, words=()):
    if not isinstance(command, click.Group):
        return {" ".join(words): {name for option in command.params for name in option.opts}}
    found = (options_by_verb(command.commands[x], (*words, x)) for x in command.commands)
    return {verb: options for each in found for verb, options in each.items()}


def test_the_lists_of_verbs_are_those_of_the_command():
    options = options_by_verb(main)
    assert {x for x in options if "--cluster" in options[x]} == {*CLUSTER_VERBS, "up", "down"}
    assert {x for x in options if "--data-dir" not in options[x]} == {*WITHOUT_DATA_DIR}
