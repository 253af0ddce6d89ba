"""Goal: a rehearsal chooses the cluster that the set-up has created, and counts pinned sessions."""

import pytest
from click.testing import CliRunner
from prometheus_client.samples import Sample

from boreal.errors import BadUsage
from boreal.model.identifiers import AWS_ATTRIBUTE
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSpec
from boreal_cli.main import main
from boreal_cli.verbs.clusters import create
from boreal_cli.verbs.exec import exec_
from lab.rehearse.__main__ import rehearse
from lab.rehearse.cluster import choose, where
from lab.rehearse.proxy_pinning import pinning

OF_THE_API = {AWS_ATTRIBUTE: '{"master_username": "owner"}'}
SHOP, MAIL = (
    ClusterSpec(name=x, instances=[InstanceSpec()], attributes=OF_THE_API) for x in ("shop", "mail")
)
EMPTY = ClusterSpec(name="staging", attributes=OF_THE_API)
CLONE = ClusterSpec(name="copy", instances=[InstanceSpec()])


@pytest.mark.parametrize("verb", [rehearse, exec_])
def test_the_options_of_create_are_shared(verb):
    assert {x.name for x in create.params} - {x.name for x in verb.params} == {"name"}


@pytest.mark.parametrize(
    ("options", "error"),
    [(["--encrypt"], "add --throwaway"), (["--throwaway", "--data-dir=x"], "leave out --data-dir")],
)
def test_exec_does_not_ignore_an_option(options, error):
    done = CliRunner().invoke(main, ["exec", *options, "--", "true"])
    assert (done.exit_code, error in done.stderr) == (2, True), done.stderr


def test_the_only_new_cluster_with_instances_or_the_named_one_is_chosen():
    assert choose([], "") is None
    assert choose([EMPTY, SHOP], "") == SHOP
    assert choose([SHOP, MAIL], "mail") == MAIL
    with pytest.raises(BadUsage, match=r"several clusters: mail, shop\. Choose one with --cluster"):
        choose([SHOP, MAIL], "")
    with pytest.raises(BadUsage, match="no instance in staging"):
        choose([EMPTY], "")


def test_a_clone_of_the_boreal_command_is_chosen_only_by_name():
    assert choose([CLONE], "") is None
    assert choose([CLONE, SHOP], "") == SHOP
    assert choose([CLONE, SHOP], "copy") == CLONE


def test_an_unknown_cluster_is_awaited_only_in_a_temporary_fleet(tmp_path, monkeypatch):
    monkeypatch.setenv("BOREAL_DATA_DIR", str(tmp_path))
    options, created = where(None, "shop", has_setup=True)
    assert (options.directory, created) == (None, "shop")
    for data_dir, has_setup in ((tmp_path, True), (None, False)):
        with pytest.raises(BadUsage, match="there is no cluster"):
            where(data_dir, "shop", has_setup=has_setup)


def _metrics(sessions, pinned, proxy="front"):
    labels = {"proxy": proxy, "reason": "SET", "statement": "set x = ?"}
    return [
        Sample("boreal_proxy_sessions_total", {"proxy": proxy}, sessions),
        Sample("boreal_proxy_pinned_sessions_total", labels, pinned),
    ]


def test_pinning_counts_the_sessions_of_one_proxy_and_scenario():
    found = pinning("front", _metrics(10, 10), [*_metrics(14, 11), *_metrics(9, 9, "other")])
    assert found.lines == ["the proxy front pinned 1 of 4 sessions (25%)", "1 of them: set x = ?"]
    assert pinning("front", _metrics(10, 10), _metrics(2, 1)).sessions == 2  # after a restart
    assert "no session" in pinning("front", [], []).lines[0]
