"""The console's pure parts: URLs, commands, the clone tree, quorums, bars and result limits.

Method: values in, values out.
"""

from __future__ import annotations

import asyncio
import json
import shlex
import sys
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from boreal.client.control import RemoteCluster
from boreal.cost import prices
from boreal.cost.bill import STANDARD, Bill, Usage, project
from boreal.errors import BadUsage, Unreachable
from boreal.local.process_record import ProcessState
from boreal.names import ZONES
from boreal.rpc.generated.catalog_pb2 import BlueGreen, CatalogEntry, Placement
from boreal.rpc.generated.control_pb2 import ClusterStatus, Event
from boreal.rpc.generated.regions_pb2 import GlobalClusterState
from boreal_cli.main import main
from boreal_console import actions, alarms, blue_green, failovers
from boreal_console.charts import bars, chart
from boreal_console.clone_tree import descendants, tree
from boreal_console.commands import AwsCommand
from boreal_console.fleet import Fleet, Setup
from boreal_console.members import members_of
from boreal_console.nodes import empty
from boreal_console.pages import connect, cost, logs, regions, snapshots, topology
from boreal_console.selection import Selection
from boreal_console.sql import execution, master_secret


def remote_fleet(runtime=""):
    place = RemoteCluster(control_address="db:7000")
    options = ("--control", "db:7000", "--tls-dir", "/my certificates")
    fleet = Fleet(Setup(place=place, aws_variables={}, before_verb=options), control=None)
    fleet.known.runtime = runtime
    return fleet


def entry(name, source="", *, source_uid="", snapshot=False):
    origin = {"source": source, "source_uid": source_uid or source}
    return CatalogEntry(spec={"name": name, "uid": name, "origin": origin, "snapshot": snapshot})


def named(name, identifier):
    return {"name": name, "attributes": {"aws": json.dumps({"name": identifier})}}


def test_without_nicegui_the_command_says_what_to_install(monkeypatch, tmp_path):
    monkeypatch.setitem(sys.modules, "nicegui", None)
    done = CliRunner().invoke(main, ["console", f"--data-dir={tmp_path}"])
    assert (done.exit_code, "[console]'" in done.output) == (2, True)


def test_a_url_has_what_differs_from_the_defaults():
    assert Selection().url("/load") == "/load"
    assert Selection(range="1h", filter='"a&b"').url("/logs") == "/logs?range=1h&filter=%22a%26b%22"


@pytest.mark.parametrize(
    "query", [{"range": "2h"}, {"rnage": "1h"}, {"cluster": "../x"}, {"filter": "x" * 2000}]
)
def test_an_invalid_url_is_refused(query):
    with pytest.raises(BadUsage):
        Selection.parse(query)


def test_an_aws_command_is_quoted_for_a_shell():
    name = "it's $(x) `y`"
    parameters = {"AlarmName": name, "ActionsEnabled": False, "Unit": "-x", "OKActions": [name]}
    assert shlex.split(AwsCommand("cloudwatch", "put_metric_alarm", parameters).text) == [
        *("aws", "cloudwatch", "put-metric-alarm", "--alarm-name", name),
        *("--no-actions-enabled", "--unit=-x", "--ok-actions", f'["{name}"]'),
    ]


def test_a_boreal_command_has_the_time_that_was_understood():
    command = actions.backtrack(remote_fleet(), "dev").command({"to": "2026-01-02 3pm UTC"})
    assert command.text == (
        "boreal --control db:7000 --tls-dir '/my certificates' backtrack --cluster dev "
        "--to '2026-01-02 15:00:00+00:00'"
    )


@pytest.mark.parametrize("given", [{"name": "--help"}, {"name": ""}, {"at": "01/02/2026"}])
def test_invalid_input_makes_no_command(given):
    with pytest.raises(BadUsage):
        actions.clone(remote_fleet(), "main").command({"name": "dev", "at": "", **given})


@pytest.mark.parametrize(
    ("runtime", "cluster", "process", "expected"),
    [
        ("", "main", "sn-3", "docker kill sn-3"),
        ("docker", "main", "db-2", "docker kill db-2"),
        ("docker", "dev", "db-1", "docker kill dev-db-1"),
        ("kubernetes", "dev", "dev-db-0", "kubectl --namespace boreal delete pod dev-db-0"),
    ],
)
def test_containers_are_killed_by_the_user(runtime, cluster, process, expected):
    command = actions.signal(remote_fleet(runtime), "kill", process, cluster).command({})
    assert command.text == expected
    assert not hasattr(command, "run")


@pytest.mark.parametrize(
    ("instance", "expected"),
    [
        ({"name": "db-1"}, "aws rds reboot-db-instance --db-instance-identifier dev-db-1"),
        ({"name": "dev-db-0"}, "aws rds reboot-db-instance --db-instance-identifier dev-db-0"),
        (named("db-1", "one"), "aws rds reboot-db-instance --db-instance-identifier one"),
        ({"name": "db-1", "external": True}, "docker restart dev-db-1"),
        (named("db-1", "branch:dev"), None),
        ({"name": "db-2"}, None),  # the call would reboot the instance of `shop`
    ],
)
def test_a_reboot_names_the_instance_as_the_aws_api_does(instance, expected):
    fleet, dev, shop = remote_fleet("docker"), entry("dev"), entry("shop")
    own = dev.spec.instances.add(**instance)
    shop.spec.instances.add(**named("db-1", "dev-db-2"))
    fleet.known.entries.extend([dev, shop])
    action = actions.reboot(fleet, dev.spec, own)
    assert (action and action.command({}).text) == expected


def test_a_cluster_s_url_is_escaped_and_leads_to_an_endpoint_that_serves():
    fleet, shop = remote_fleet(), entry("shop")
    shop.spec.engine = "mysql"
    shop.spec.attributes["aws"] = '{"database": "a/b?", "master_username": "x@y"}'
    fleet.known.entries.append(shop)
    assert connect.url_of(fleet, shop) == ""
    shop.state.placement.MergeFrom(Placement(writer_host="w", reader_host="r", port=3306))
    assert connect.url_of(fleet, shop) == "mysql://x%40y@w:3306/a%2Fb%3F"
    shop.state.membership.primary_region = "east"
    assert connect.url_of(fleet, shop) == "mysql://x%40y@r:3306/a%2Fb%3F"


def test_a_chart_marks_the_completed_failovers_of_its_range():
    events = [
        Event(unix_ms=9_000, kind=Event.FAILOVER_COMPLETED, instance="db-1"),
        Event(unix_ms=11_000, kind=Event.FAILOVER_STARTED, instance="db-2"),
        Event(unix_ms=12_000, kind=Event.FAILOVER_COMPLETED, instance="db-2", identifier="two"),
        Event(unix_ms=13_000, kind=Event.INSTANCE_RESTARTED, instance="db-2"),
        Event(unix_ms=21_000, kind=Event.GLOBAL_FAILOVER_COMPLETED),  # after the last sample
    ]
    marks = failovers.since(events, 10)
    assert [each.text for each in marks] == ["failover to two", "region failover"]
    (drawn,) = chart("CPU", "%", [], (10, 20), failovers=marks).attributes["series"]
    assert drawn["markLine"]["data"] == [{"xAxis": 12_000}, {"xAxis": 20_000}]


async def test_the_marks_outlast_the_control_plane():
    answers = [[Event(id=1)]]

    async def events():
        if not answers:
            raise Unreachable("the control plane does not answer")
        return answers.pop()

    fleet = remote_fleet()
    fleet.control = SimpleNamespace(of=lambda _: SimpleNamespace(events=events))
    fleet.known.entries.append(entry("main"))
    assert [await fleet.known_events("main") for _ in range(2)] == [[Event(id=1)]] * 2


def test_a_clone_offers_the_application_database_of_its_source():
    fleet, shop = remote_fleet(), entry("shop")
    shop.spec.attributes["aws"] = '{"database": "orders"}'
    fleet.known.entries.extend([entry("main"), shop, entry("dev", "shop")])
    assert [fleet.database(name) for name in ("main", "shop", "dev")] == ["", "orders", "orders"]


def test_the_clone_tree():
    entries = [
        entry("main"),
        entry("monday", "main", snapshot=True),
        entry("dev", "main"),
        entry("restored", "monday"),
        entry("of-dev", "dev"),
        entry("orphan", "dev", source_uid="an earlier dev"),
    ]
    assert [(each.spec.name, more) for each, more in tree(entries)] == [
        ("main", ()),
        ("monday", (True,)),
        ("restored", (True, False)),
        ("dev", (False,)),
        ("of-dev", (False, False)),
        ("orphan", ()),
    ]
    assert {each.spec.name for each in descendants(entries, "main")} == {
        "monday",
        "restored",
        "dev",
    }


def test_only_nodes_with_a_usable_copy_count_towards_a_quorum():
    status = ClusterStatus(volume={"volume_id": "v"})
    for name, zone in list(ZONES.items())[:5]:
        copy = {"volume_id": "v", "promised_epoch": 2, "scl": 90, "vdl": 100}
        status.storage.add(node={"name": name, "zone": zone}, alive=True, segments=[copy])
    status.storage[1].segments[0].promised_epoch = 0
    status.storage[2].segments[0].volume_id = "another"
    members = members_of(entry("main"), status, {"sn-4": ProcessState.PAUSED})
    states = ["up", "rebuilding", "no copy yet", "frozen", "up", "no heartbeat"]
    assert [each.state for each in members.nodes] == states
    assert (members.available, members.nodes[0].lag_bytes) == (2, 10)


def test_a_bar_is_the_mean_of_its_samples_and_a_gap_stays_one():
    points = [1, 3, None, 4, None, None]
    assert bars(range(11, 17), points, 2) == [(11, 2), (13, 4), (15, None)]


def test_results_are_bounded_and_all_rows_are_counted():
    outcome = execution.Outcome()
    for _ in range(execution.MOST_RESULTS + 5):
        outcome.begin(["a"])
    for _ in range(2000):
        outcome.add_row(["x" * 5000])
    result = outcome.results[-1]
    assert (len(outcome.results), result.count) == (execution.MOST_RESULTS, 2000)
    assert sum(len(row[0]) for row in result.rows) < 1.01 * execution.MOST_CHARACTERS


def test_a_small_result_is_shown_after_large_ones():
    outcome = execution.Outcome()
    for _ in range(execution.MOST_RESULTS):
        outcome.begin(["a"])
        for _ in range(300):
            outcome.add_row(["x" * 2000])
    assert sum(each.characters for each in outcome.results) < 2.1 * execution.MOST_CHARACTERS
    small = outcome.begin(["a"])
    outcome.add_row(["1"])
    assert small.rows == [["1"]]


def texts(shown):
    return [shown.text, *(text for child in shown.children for text in texts(child))]


def test_instances_on_kubernetes_are_drawn_in_the_zones_of_their_pods():
    zones = {"db-1": "eu-west-1b", "db-2": "eu-west-1d", "db-3": ""}
    placed = {name: {"zone": zone} for name, zone in zones.items()}
    cluster = CatalogEntry(
        spec={"name": "main", "instances": [{"name": name} for name in zones]},
        state={"placement": {"schedules_zones": True, "instances": placed}},
    )
    status = ClusterStatus()
    for number, letter in enumerate("aabbcc", 1):
        status.storage.add(node={"name": f"sn-{number}", "zone": f"eu-west-1{letter}"})
    members = members_of(cluster, status, {})
    drawing, _, outside = topology._zones(remote_fleet("kubernetes"), cluster, members)
    columns = [zones.keys() & texts(column) for column in drawing.children[1].children]
    assert columns == [set(), {"db-1"}, set()]
    assert zones.keys() & texts(outside) == {"db-2", "db-3"}


@pytest.mark.parametrize(
    ("kind", "tone"),
    [
        *((name, "bad") for name in Event.Kind.keys() if name.endswith(("LOST", "FAILED"))),  # noqa: SIM118
        ("STORAGE_FULL", "bad"),
        ("GLOBAL_FAILOVER_STARTED", "warning"),
        ("WRITE_QUORUM_BACK", "good"),
        ("INSTANCE_ADDED", "idle"),
    ],
)
def test_an_event_s_badge_shows_its_severity(kind, tone):
    (row,) = logs.events_table([Event(kind=kind)]).children[0].children[1].children
    assert row.children[1].children[0].classes == f"badge {tone}"


@pytest.mark.parametrize(
    ("metric", "statistic", "word"),
    [("CPUUtilization", "Average", "average"), ("DatabaseConnections", "Maximum", "highest")],
)
def test_an_alarm_s_dialog_says_which_value_counts(metric, statistic, word):
    given = {"name": "a", "metric": metric, "operator": "LessThanThreshold", "threshold": "1"}
    command = alarms._create("main", [metric], set()).command(given)
    assert (command.parameters["Statistic"], word in command.note) == (statistic, True)


def test_the_page_of_all_events_has_old_ones():
    assert "long ago" in texts(logs.events_card([Event(unix_ms=1, message="long ago")], ""))


async def test_of_two_alarms_with_one_name_only_the_first_is_created():
    stored = []

    def call(_, operation, **given):
        if operation == "put_metric_alarm":
            stored.append(given)
        return {"MetricAlarms": list(stored)}

    fleet, action = remote_fleet(), alarms._create("main", ["m"], set())
    fleet._aws = SimpleNamespace(call=call)
    given = {"name": "a", "metric": "m", "operator": "LessThanThreshold"}
    runs = (action.command(given | {"threshold": each}).run(fleet) for each in "12")
    _, refusal = await asyncio.gather(*runs, return_exceptions=True)
    assert ([each["Threshold"] for each in stored], type(refusal)) == ([1], BadUsage)


def test_the_alarms_of_a_deleted_cluster_are_listed():
    def alarm(cluster):
        dimensions = [{"Name": "DBClusterIdentifier", "Value": cluster}]
        condition = {"ComparisonOperator": "LessThanThreshold", "EvaluationPeriods": 1}
        return {
            "AlarmName": f"of {cluster}",
            "StateValue": "OK",
            "Dimensions": dimensions,
        } | condition

    answer = {
        "MetricAlarms": [alarm(each) for each in ("main", "shop", "gone")],
        "DBClusters": [
            {"DBClusterIdentifier": x, "DBClusterMembers": []} for x in ("main", "shop")
        ],
        "DBInstances": [],
    }
    client = SimpleNamespace(call=lambda *_, **__: answer, every_page=lambda *_: answer)
    cards = alarms.listing("main", alarms.fetch(client, "main"), ["m"])
    listed = [[text for text in texts(each) if text.startswith("of ")] for each in cards]
    assert listed == [["of main"], ["of gone"]]


def test_a_switch_of_the_storage_type_names_its_limit():
    assert "once in 30 days" in cost._switch("main", STANDARD).on_click.effect


def test_the_history_has_the_time_that_undoes_each_backtrack():
    starts = [{}, {"from_unix_us": 1_000_000}, {"from_unix_us": 1_800_000_000_123_000}]
    tab = SimpleNamespace(fleet=remote_fleet(), selection=Selection())
    shown = snapshots._backtracks(tab, ClusterStatus(used_volumes=starts), 2000, ())
    (row,) = shown.children[0].children[1].children  # the older one has left the history
    undo = row.children[-1].children[0].on_click
    target = undo.command({"to": undo.fields[0].value}).arguments[-1]
    assert datetime.fromisoformat(target) == datetime.fromisoformat("2027-01-15 08:00:00.122999Z")


@pytest.mark.parametrize(("copied_s", "version"), [(15, "first"), (25, ""), (35, "")])
async def test_a_copy_has_the_password_of_its_source_at_that_time(copied_s, version):
    versions = [
        {"VersionId": name, "VersionStages": [stage], "CreatedDate": datetime.fromtimestamp(s, UTC)}
        for name, stage, s in [
            ("first", "AWSPREVIOUS", 10),
            ("second", "AWSCURRENT", 20),
            ("third", "AWSPENDING", 30),
        ]
    ]
    clusters = {"shop": {"MasterUserSecret": {"SecretArn": "arn"}}, "dev": {}}

    def call(service, _, **given):
        if service == "rds":
            return {"DBClusters": [clusters[given["DBClusterIdentifier"]]]}
        return {"Versions": versions}

    fleet, kept, dev = remote_fleet(), entry("kept", "shop", snapshot=True), entry("dev", "kept")
    kept.spec.created_unix_ms, dev.spec.created_unix_ms = copied_s * 1000, 99_000
    fleet.known.entries.extend([entry("shop"), kept, dev])
    fleet._aws = SimpleNamespace(call=call)
    found = await master_secret.find(fleet, "dev")
    assert (found.arn, found.former_version) == ("arn", version)


def test_a_missing_price_gives_no_total():
    usage = Usage(metered_s=3600, instance_s={"db.x2g.large": 3600}, volume_bytes=1 << 30)
    listed = prices.load(prices.BUNDLED)
    bill = Bill(prices=listed, clusters=[project("app", STANDARD, usage, listed)], unmetered=[])
    assert texts(cost._figures(bill)).count("unknown") == 3
    assert texts(cost._bills(bill)).count("unknown") == 4


def test_an_empty_state_shows_its_command_as_code():
    explanation = empty("public", "None", "Run `boreal <up>` first.").children[2]
    parts = [(each.tag, each.text) for each in explanation.children]
    assert parts == [("span", "Run "), ("code", "boreal <up>"), ("span", " first.")]


@pytest.mark.parametrize(
    ("primary_is_up", "secondary_is_up", "offered"),
    [(True, True, ["Fail over", "Switch over"]), (False, True, ["Fail over"]), (True, False, [])],
)
def test_only_changes_of_primary_that_can_work_are_offered(primary_is_up, secondary_is_up, offered):
    up = {"east": primary_is_up, "west": secondary_is_up}
    state = GlobalClusterState(
        record={"name": "g", "primary": "east", "members": [{"region": each} for each in up]},
        members=[{"region": region, "reachable": is_up} for region, is_up in up.items()],
    )
    shown = texts(regions._global_cluster(SimpleNamespace(fleet=remote_fleet()), "north", state))
    assert [each for each in shown if each.endswith(" over")] == offered


@pytest.mark.parametrize(
    ("stage", "verbs"),
    [
        (BlueGreen.CLONING, ["delete"]),
        (BlueGreen.AVAILABLE, ["switchover", "delete"]),
        (BlueGreen.PREPARING, ["delete"]),
        (BlueGreen.SWITCHING, []),
        (BlueGreen.COMPLETED, ["delete"]),
        (BlueGreen.INVALID, ["delete"]),
    ],
)
def test_a_deployment_offers_what_its_stage_allows(stage, verbs):
    def commands(shown):
        own = [shown.on_click.command({}).arguments[-4:]] if shown.on_click else []
        return own + [each for child in shown.children for each in commands(child)]

    blue = entry("shop")
    blue.spec.blue_green.CopyFrom(BlueGreen(id="bgd-1", stage=stage, green={"name": "next"}))
    (notice,) = blue_green.notices(remote_fleet(), blue)
    assert commands(notice) == [("blue-green", verb, "--cluster", "shop") for verb in verbs]
