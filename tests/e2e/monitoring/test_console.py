"""The console works in a browser, offline, and never takes users' text for markup.

Method: headless Chromium uses `boreal console` on the shared fleet. Every test also fails on a
script error, an alert, or a request to another origin.
"""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
from contextlib import asynccontextmanager

import aiohttp
import pytest
import pytest_asyncio
from playwright.async_api import async_playwright, expect

from boreal.engines.postgres.wal_positions import FLUSH_LSN
from tests.e2e.monitoring import workload
from tests.e2e.monitoring.console import button, group, perform, run_sql, running_console
from tests.e2e.monitoring.database import MYSQL_IS_LONG
from tests.e2e.monitoring.samples import await_samples
from tests.support.services import require
from tests.support.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.asyncio(loop_scope="module")
expect.set_options(timeout=TIMEOUT_S * 1000)

MARKUP = "<script>alert(1)</script><img src=x onerror=alert(2)>"
"""Short enough for an identifier, which Performance Insights keeps while it removes literals."""

INSERT = "insert into console_runs values (1)"


@pytest.fixture(scope="module")
def console(fleet):
    with running_console("console", BOREAL_DATA_DIR=str(fleet.directory)) as running:
        yield running


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser():
    require("chromium")
    async with async_playwright() as playwright:
        chromium = await playwright.chromium.launch(executable_path=shutil.which("chromium"))
        yield await chromium.new_context(viewport={"width": 1440, "height": 900})
        await chromium.close()


@asynccontextmanager
async def logged_in(browser, console):
    page, problems = await browser.new_page(), []
    own = (console.origin, console.origin.replace("http", "ws"), "data:")
    page.set_default_timeout(TIMEOUT_S * 1000)
    page.on("pageerror", lambda error: problems.append(error.message))
    page.on("dialog", lambda dialog: problems.append(dialog.message))
    page.on("console", lambda message: message.type == "error" and problems.append(message.text))
    for kind in ("request", "websocket"):
        page.on(kind, lambda sent: sent.url.startswith(own) or problems.append(sent.url))
    await page.goto(console.new_link())
    await page.wait_for_url(f"{console.origin}/")
    yield page
    assert await page.locator("#app :is(img, script)").count() == 0
    await page.close()
    assert problems == []


@pytest_asyncio.fixture(loop_scope="module")
async def page(browser, console):
    async with logged_in(browser, console) as opened:
        yield opened


async def visit(page, target):
    await page.goto(re.match(r"http://[^/]+", page.url)[0] + target)
    await page.wait_for_function("window.did_handshake")


async def test_login_host_and_origin(console, fleet):
    socket_url = f"{console.origin}/_nicegui_ws/socket.io/?EIO=4&transport=websocket"
    async with aiohttp.ClientSession(cookie_jar=aiohttp.DummyCookieJar()) as http:

        async def get(url=console.origin, **headers):
            async with http.get(url, headers=headers) as response:
                return response

        assert (await get()).status == 401
        (given,) = (await get(console.first_link)).cookies.values()
        assert (given["httponly"], given["samesite"]) == (True, "strict")
        assert (await get(console.first_link)).status == 401
        own = {"Cookie": f"{given.key}={given.value}", "Origin": console.origin}
        assert "frame-ancestors 'none'" in (await get(**own)).headers["Content-Security-Policy"]
        assert (await get(f"{console.origin}/load?range=2h", **own)).status == 400
        async with http.ws_connect(socket_url, headers=own) as socket:
            assert "sid" in await socket.receive_str()
        for wrong in ({"Host": "other.example"}, {"Origin": "http://127.0.0.1:1"}, {"Cookie": ""}):
            assert (await get(**own | wrong)).status == (401 if "Cookie" in wrong else 403)
            with pytest.raises(aiohttp.WSServerHandshakeError, match="403"):
                await http.ws_connect(socket_url, headers=own | wrong)
    port = console.origin.rpartition(":")[2]
    assert f"port {port} is taken" in fleet.boreal("console", f"--port={port}", check=False)


@pytest.fixture
def reader(postgres):
    with postgres.reader() as identifier:
        yield identifier.removeprefix("main-")


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
async def test_a_failover_by_keyboard(page, reader):
    await visit(page, "/topology")
    await expect(group(page, reader)).to_contain_text("serving")
    await expect(group(page, reader)).to_contain_text("Failover tier")
    boxes = [await card.bounding_box() for card in await page.locator(".instances .member").all()]
    assert len({(box["y"], box["height"]) for box in boxes}) == 1
    await page.keyboard.press("Tab")
    await expect(page.get_by_role("link", name="Skip to content")).to_be_focused()
    for key in ("Enter", "Tab", "Tab"):
        await page.keyboard.press(key)
    failover, dialog = button(page, "Fail over main"), page.get_by_role("dialog")
    await expect(failover).to_be_focused()
    await expect(failover).to_have_css("outline-style", "solid")
    for keys in (["Enter"], ["Tab", "Enter"]):  # Enter alone cancels
        await page.keyboard.press("Enter")
        await expect(dialog.get_by_label("Command")).to_have_text("boreal failover")
        await expect(button(dialog, "Cancel")).to_be_focused()
        await expect(page.locator(".outcome")).to_have_count(0)
        for key in keys:
            await page.keyboard.press(key)
        await expect(dialog).to_have_count(0)
        await expect(failover).to_be_focused()
    await expect(page.locator(".outcome")).to_contain_text(f"{reader} is the writer")
    await expect(group(page, "Writer")).to_contain_text(reader)
    await expect(page.get_by_text("failover completed").first).to_be_visible()
    await expect(failover).to_be_focused()

    await visit(page, "/metrics")
    legend = page.get_by_role("list", name="Failovers")
    await expect(legend).to_contain_text(f"failover to {reader}")
    await expect(
        group(page, "Connections").locator("path[stroke-dasharray]").first
    ).to_be_attached()


@pytest.mark.expects("restart")
@pytest.mark.long
async def test_the_url_and_arns_are_shown_and_an_instance_is_rebooted(page, fleet, postgres):
    writer = await asyncio.to_thread(postgres.writer)
    identifier, password = writer["DBInstanceIdentifier"], fleet.config.password
    (cluster,) = postgres.rds.describe_db_clusters(DBClusterIdentifier="main")["DBClusters"]
    await visit(page, "/connect")
    dsn = fleet.boreal("dsn").strip()
    await expect(page.get_by_label("URL")).to_have_text(dsn.replace(f":{password}@", "@"))
    for arn in (cluster["DBClusterArn"], writer["DBInstanceArn"]):
        await expect(page.get_by_role("cell", name=arn, exact=True)).to_be_visible()
    assert password not in await page.content()

    def started():
        return fleet.query("select pg_postmaster_start_time()", across_restarts=True)

    def is_rebooted():
        return started() != before and postgres.writer()["DBInstanceStatus"] == "available"

    before = await asyncio.to_thread(started)
    await visit(page, "/topology")
    assert await perform(page, f"Reboot {identifier.removeprefix('main-')}") == (
        f"aws rds reboot-db-instance --db-instance-identifier {identifier}"
    )
    await asyncio.to_thread(until, is_rebooted, "the reboot")


@pytest.fixture
def repaired(fleet, account):
    """A test that fails halfway must not leave the shared fleet broken."""
    yield
    status = fleet.status()
    for each in (status["control"], *status["storage"]):
        if each["process"] != "running":
            fleet.boreal("restart", each["name"])
    fleet.boreal("resume", "aws", check=False)


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
async def test_killed_and_frozen_nodes_lose_the_write_quorum(page, fleet, repaired):
    await visit(page, "/topology")
    assert await perform(page, "Kill sn-3") == "boreal kill sn-3"
    await expect(group(page, "sn-3")).to_contain_text("down")
    assert (await asyncio.to_thread(fleet.status))["storage"][2]["process"] == "dead"
    await perform(page, "Freeze sn-4")
    await expect(group(page, "Write quorum")).to_contain_text("Held, 4 of 6")
    fleet.boreal("pause", "sn-5")
    await expect(group(page, "Write quorum")).to_contain_text("Lost, 3 of 6")
    await expect(group(page, "Read quorum")).to_contain_text("Held, 3 of 6")
    await expect(page.get_by_text("write quorum lost")).to_have_class("badge bad")
    await visit(page, "/")
    await expect(page.get_by_text("no write quorum").first).to_be_visible()
    await visit(page, "/sql")
    await expect(page.get_by_role("alert")).to_contain_text("Bring back sn-3, sn-4, sn-5")
    await visit(page, "/topology")
    fleet.boreal("resume", "sn-5")
    await perform(page, "Resume sn-4")
    await perform(page, "Start sn-3")
    await expect(group(page, "Write quorum")).to_contain_text("Held, 6 of 6")


@pytest.mark.parametrize("database", MYSQL_IS_LONG, indirect=True)
async def test_markup_stays_text(page, database, account):
    quoted, sleep, export = (f'"{MARKUP}"', "pg_sleep", "postgresql")
    if database.engine == "mysql":
        quoted, sleep, export = (f"`{MARKUP}`", "sleep", "slowquery")
    database.modify(
        EnablePerformanceInsights=True,
        CloudwatchLogsExportConfiguration={"EnableLogTypes": [export]},
    )
    where = f"?cluster={database.name}"
    await visit(page, f"/sql{where}")
    results = await run_sql(page, f"select '{MARKUP}' as {quoted}")
    await expect(results.get_by_role("columnheader")).to_have_text(MARKUP)
    await expect(results.get_by_role("cell")).to_have_text(MARKUP)
    command = shlex.split(await results.get_by_label("Command").inner_text())
    assert command[-1] == f"select '{MARKUP}' as {quoted}"
    assert database.cluster.boreal(command[1], *command[-2:]).count(MARKUP) == 2
    await run_sql(page, f"select {quoted}")
    await expect(results.get_by_role("alert")).to_contain_text(MARKUP)

    writer = await asyncio.to_thread(database.writer)
    await asyncio.to_thread(await_samples, account.client("pi"), writer["DbiResourceId"])
    logged = ""
    if database.engine == "mysql":
        database.cluster.boreal("settings", "slow_query_log=ON")
        logged = "set long_query_time = 1; "
    await run_sql(page, f"{logged}select {sleep}(3) as {quoted}")
    await expect(results).to_contain_text("1 row")
    await visit(page, f"/load{where}")
    await page.get_by_role("button", name="<script>").first.click()
    await expect(page.locator(".selected pre")).to_contain_text(MARKUP)
    await page.reload()
    await expect(page.locator(".selected pre")).to_contain_text(MARKUP)

    await visit(page, f"/logs{where}&log={export}")
    await page.get_by_label("Filter").fill('"<script>"')
    await page.wait_for_url(re.compile("filter=%22%3Cscript"))
    await expect(page.locator(".log li").first).to_contain_text(MARKUP)


async def test_the_editor_keeps_its_text_and_database_but_no_password(page):
    entered = {"Database": "postgres", "SQL": "select 1; select 1/0"}
    await visit(page, "/sql")
    for label, value in entered.items():
        await page.get_by_label(label, exact=True).fill(value)
    results = await run_sql(page, entered["SQL"])
    await expect(results.get_by_text("rolled back")).to_be_visible()
    await page.get_by_label("Password").fill("example-only")
    await visit(page, "/storage")
    await visit(page, "/sql")
    for label, value in (entered | {"Password": ""}).items():
        await expect(page.get_by_label(label, exact=True)).to_have_value(value)
    await check_that_early_typing_stays_as_it_is(page, entered["SQL"])


@pytest.fixture
def runs(postgres):
    """A function that counts the rows of a new table, to which each run adds one."""
    query = postgres.cluster.query
    query("create table console_runs (n int)")
    yield lambda: query("select count(*) from console_runs")[0][0]
    query("drop table console_runs")


async def test_run_sends_the_shown_text_once_and_its_outcome_is_kept(page, runs):
    editor, run = page.get_by_label("SQL", exact=True), button(page, "Run")

    async def count_after_a_further_run():
        """The console handles events in order, so this run ends after all earlier ones."""
        await expect(run).to_be_enabled()
        await run_sql(page, f"select {runs()} + 1000 as further")
        await expect(results.get_by_role("columnheader")).to_have_text("further")
        await editor.fill(INSERT)
        return runs()

    await visit(page, "/sql")
    results = await run_sql(page, INSERT)
    await expect(results).to_contain_text("INSERT 0 1")
    await editor.fill(f"select '{'x' * 1_100_000}'")
    await run.click()
    await expect(results).to_contain_text("more than 60,000 characters")
    assert runs() == 1

    await editor.fill(INSERT)
    await run.hover()
    for count in (1, 2):  # a double click, between whose halves the statement ends
        await page.mouse.down(click_count=count)
        await page.mouse.up(click_count=count)
        await expect(results).to_contain_text("INSERT 0 1")
    assert await count_after_a_further_run() == 2

    for expected, (target, keys) in enumerate([(editor, ["Control"]), (run, [])], 3):
        await target.focus()
        for key in [*keys, "Enter"]:
            await page.keyboard.down(key)
        await expect(results).to_contain_text("INSERT 0 1")
        await page.keyboard.down("Enter")  # a held key repeats
        for key in ["Enter", *keys]:
            await page.keyboard.up(key)
        assert await count_after_a_further_run() == expected

    await run_sql(page, f"{INSERT}; commit; select pg_sleep(40)")
    await asyncio.to_thread(until, lambda: runs() == 5, "the commit")
    await page.reload()
    await expect(results).to_contain_text("Canceling statement")
    await expect(results).to_contain_text("INSERT 0 1COMMIT")


async def check_that_early_typing_stays_as_it_is(page, draft):
    """Reload the editor, and type before and after its `draft` arrives."""
    editor, held, connected = page.get_by_label("SQL", exact=True), [], asyncio.Event()

    def delay(socket):
        """Hold the console's messages until `connected` is set, and the browser's for good."""
        server = socket.connect_to_server()
        socket.on_message(lambda text: "event" in text or server.send(text))
        server.on_message(
            lambda text: (
                socket.send(text) if connected.is_set() or text[:2] != "42" else held.append(text)
            )
        )
        sockets.append(socket)

    sockets = []
    await page.route_web_socket(re.compile("socket.io"), delay)
    await page.reload()
    await asyncio.to_thread(
        until, lambda: any("dispatchEvent" in x and draft in x for x in held), "the draft"
    )
    await editor.press_sequentially("sel")
    for text in held:
        sockets[0].send(text)
    connected.set()
    await expect(page.locator(".service")).to_have_count(2)
    await editor.press_sequentially("ect 2")
    await expect(editor).to_have_value("select 2")


async def test_a_small_window_shows_everything_and_back_keeps_the_theme(page):
    await page.set_viewport_size({"width": 1024, "height": 625})
    await page.get_by_role("link", name="Topology").click()
    for number in range(1, 7):
        await group(page, f"sn-{number}").wait_for()
        box = await group(page, f"sn-{number}").bounding_box()
        assert box["x"] + box["width"] < 1024
    await expect(button(page, "Dark")).to_be_in_viewport(ratio=1)
    await page.set_viewport_size({"width": 1366, "height": 400})
    await button(page, "Dark").click()
    await expect(page.locator("body")).to_have_class(re.compile("body--dark"))
    await page.go_back()
    await expect(page.get_by_role("heading", level=1)).to_have_text("Clusters")
    await expect(page.locator("body")).to_have_class(re.compile("body--dark"))
    await button(page, "Auto").click()
    await expect(page.locator("body")).to_have_class(re.compile("body--light"))


@pytest.mark.long
async def test_an_alarm_is_not_replaced_and_outlasts_its_cluster(page, account):
    cloudwatch, dialog = account.client("cloudwatch"), page.get_by_role("dialog")
    await visit(page, "/metrics")
    await button(page, "Create alarm").click()
    await dialog.get_by_label("Name").fill("taken")
    await dialog.get_by_label("Threshold").fill("1")
    await expect(dialog.get_by_label("Command")).to_contain_text("--threshold 1")
    cloudwatch.put_metric_alarm(
        AlarmName="taken",
        Namespace="AWS/RDS",
        MetricName="CPUUtilization",
        Dimensions=[{"Name": "DBClusterIdentifier", "Value": "gone"}],
        Statistic="Average",
        Period=60,
        EvaluationPeriods=1,
        ComparisonOperator="GreaterThanThreshold",
        Threshold=2,
    )
    await dialog.get_by_role("button").last.click()
    await expect(page.locator(".outcome")).to_contain_text("An alarm has this name")
    orphans = page.get_by_role("region", name="Alarms of deleted clusters")
    await expect(orphans).to_contain_text("CPUUtilization > 2")
    await perform(page, "Delete taken")
    await expect(orphans).to_have_count(0)


async def test_a_chart_s_tooltip_and_an_alarm_s_name_stay_text(page, account):
    await visit(page, "/metrics")
    command = await perform(page, "Create alarm", {"Name": MARKUP, "Threshold": "80"})
    await expect(page.get_by_role("cell", name=MARKUP, exact=True)).to_be_visible()
    await perform(page, f"Delete {MARKUP}")
    assert MARKUP not in str(account.client("cloudwatch").describe_alarms())
    account.aws(command.removeprefix("aws "))  # the command that was shown does the same
    await perform(page, f"Delete {MARKUP}")

    # No API names a series so today, so the test renames one in the browser.
    chart = group(page, "Connections").locator(".chart:has(svg path)")
    await chart.evaluate(
        """(element, name) => {
            const { chart } = getElement(element), [series] = chart.getOption().series;
            chart.setOption({ series: [{ name }] });
            const dataIndex = series.data.findIndex((each) => (each.value ?? each)[1] !== null);
            chart.dispatchAction({ type: "showTip", seriesIndex: 0, dataIndex });
            window.tooltip = element.querySelector(".chart-tooltip").textContent;
        }""",
        MARKUP,
    )
    assert MARKUP in await page.evaluate("window.tooltip")


@pytest.fixture
def under_load(fleet, database):
    database.modify(EnablePerformanceInsights=True)
    with workload.known_load(fleet, database):
        yield database


@pytest.mark.long
async def test_load_ranks_the_slow_statement_and_the_commit_wait_first(page, under_load):
    await visit(page, f"/load?cluster={under_load.name}")
    waits = group(page, "Load by wait event").get_by_role("listitem")
    await expect(waits.first).to_contain_text(workload.COMMIT_WAIT[under_load.engine])
    await expect(page.locator(".statement").first).to_contain_text(workload.SLOW_MARK)
    await button(page, "15m").click()
    await button(page, "Waits").click()
    await page.wait_for_url(re.compile("range=15m&by=wait"))
    await expect(page.locator(".statement").first).to_have_text(
        workload.COMMIT_WAIT[under_load.engine]
    )


@pytest.mark.long
async def test_the_pages_of_snapshots_cost_and_storage(page):
    await visit(page, "/snapshots")
    await expect(page.get_by_text("No continuous backup")).to_be_visible()
    await visit(page, "/cost")
    await expect(page.get_by_text("As configured", exact=True)).to_be_visible()
    await visit(page, "/storage")
    await expect(group(page, "Up")).to_contain_text("6 of 6")


@pytest.mark.long
async def test_a_stopped_cluster_is_started(page, fleet, postgres):
    named = {"DBClusterIdentifier": "console-stopped"}

    def await_available():
        def status():
            return postgres.rds.describe_db_clusters(**named)["DBClusters"][0]["Status"]

        until(lambda: status() == "available", "the clone to be available")

    await asyncio.to_thread(fleet.boreal, "clone", "console-stopped")
    await asyncio.to_thread(await_available)
    await asyncio.to_thread(postgres.rds.stop_db_cluster, **named)
    await visit(page, "/sql?cluster=console-stopped")
    remedy = re.compile("is stopped; `boreal up .*--cluster console-stopped` starts it")
    await expect(await run_sql(page, "select 1")).to_contain_text(remedy)
    await visit(page, "/")
    assert await perform(page, "Start console-stopped") == (
        "aws rds start-db-cluster --db-cluster-identifier console-stopped"
    )
    await asyncio.to_thread(await_available)
    await expect(button(page, "Start console-stopped")).to_have_count(0)
    await perform(page, "Delete console-stopped")
    await expect(page.get_by_text("console-stopped")).to_have_count(0)


@pytest.fixture
def past(postgres):
    """An LSN at which a table had one row. It has two now."""
    query = postgres.cluster.query
    query("create table console_past as select 1 as n")
    ((lsn,),) = query(f"select {FLUSH_LSN}::text")
    query("insert into console_past values (2)")
    yield lsn
    query("drop table console_past")


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
async def test_snapshot_restore_backtrack_and_a_paused_clone(page, fleet, past):
    await visit(page, "/snapshots")
    await expect(page.get_by_text("No continuous backup")).to_be_visible()
    await perform(page, "Snapshot main", {"Name": "console-kept"})
    await perform(page, "Backtrack main", {"To": past})
    assert await asyncio.to_thread(fleet.query, "select n from console_past") == [(1,)]
    await page.reload()
    undo = page.get_by_role("button", name="Undo the backtrack").first
    await perform(page, await undo.get_attribute("aria-label"))
    assert await asyncio.to_thread(fleet.query, "select n from console_past") == [(1,), (2,)]
    assert await perform(page, "Restore console-kept", {"Name": "console-dev"}) == (
        "boreal restore console-dev --snapshot console-kept"
    )
    assert fleet.config.fleet.master_password not in await page.content()

    def pause_soon(spec):
        spec.pause_after_s = 1

    def entry():
        return fleet.catalog(lambda catalog: catalog.get("console-dev"))

    await asyncio.to_thread(
        fleet.catalog, lambda catalog: catalog.update("console-dev", pause_soon)
    )
    await visit(page, "/topology?cluster=console-dev")
    await expect(group(page, "Writer")).to_contain_text("the cluster is paused")
    before = await asyncio.to_thread(entry)
    for path, text in {
        "load": "Performance Insights is off",
        "metrics": "Volume size",
        "logs": "Writer's log file",
        "snapshots": "No snapshots",
        "cost": "As configured",
    }.items():
        await visit(page, f"/{path}?cluster=console-dev")
        await expect(page.get_by_text(text, exact=True)).to_be_visible()
        await expect(page.locator(".notice.bad")).to_have_count(0)
    assert (await asyncio.to_thread(entry)).spec == before.spec  # a resume would change it

    await visit(page, "/storage")
    await expect(group(page, "Up")).to_contain_text("6 of 6")
    await visit(page, "/")
    await expect(page.get_by_text("from console-kept at")).to_be_visible()
    for name in ("console-dev", "console-kept"):
        await perform(page, f"Delete {name}")
    await expect(page.get_by_text("console-")).to_have_count(0)


@pytest.mark.long
async def test_a_killed_control_plane_shows_and_is_restarted(page, fleet, repaired):
    await visit(page, "/topology")
    await expect(page.get_by_role("region", name="Zones")).to_be_visible()
    fleet.boreal("kill", "control")
    await expect(page.get_by_text("The control plane does not answer.")).to_be_visible()
    await expect(page.locator(".stale").first).to_be_attached()
    await perform(page, "Restart the control plane")
    await expect(page.locator(".notice, .stale")).to_have_count(0)


@pytest.mark.long
async def test_a_frozen_aws_service_shows_and_recovers(page, fleet, repaired):
    fleet.boreal("restart", "aws")  # the page's button runs this, and the console must outlast it
    fleet.boreal("pause", "aws")
    await visit(page, "/metrics")
    await expect(button(page, "Restart the AWS API")).to_be_visible()
    fleet.boreal("resume", "aws")
    await expect(page.get_by_role("region", name="Alarms")).to_be_visible()
    await expect(page.locator(".notice, .stale")).to_have_count(0)


@pytest.fixture
def managed(account):
    """A cluster whose password is in a secret, as that of `main` is in containers."""
    rds, name = account.client("rds"), "console-app"
    common = {"DBClusterIdentifier": name, "Engine": "aurora-postgresql"}
    rds.create_db_cluster(
        **common, MasterUsername="dbadmin", ManageMasterUserPassword=True, EnableHttpEndpoint=True
    )
    rds.create_db_instance(**common, DBInstanceIdentifier=name, DBInstanceClass="db.t4g.medium")

    def status():
        (instance,) = rds.describe_db_instances(DBInstanceIdentifier=name)["DBInstances"]
        return instance["DBInstanceStatus"]

    until(lambda: status() == "available", name)
    return name


@pytest.mark.long
async def test_with_only_the_apis(browser, fleet, account, managed):
    config = fleet.config
    remote = (
        f"--control={config.control_address}",
        f"--tls-dir={config.fleet.command_tls_dir}",
    )
    with running_console(*remote, "console", **account.variables) as console:
        async with logged_in(browser, console) as page:
            await visit(page, f"/topology?cluster={managed}")
            await button(page, "Kill sn-1").click()
            await expect(page.get_by_role("dialog")).to_contain_text("The console cannot do this")
            await expect(button(page, "Kill")).to_have_count(0)

            await visit(page, f"/sql?cluster={managed}")
            results = await run_sql(page, "select user, array[[1, null]], null, true")
            cells = ["dbadmin", "[[1, null]]", "NULL", "true"]
            await expect(results.get_by_role("cell")).to_have_text(cells)
            await expect(results.get_by_label("Command")).to_contain_text("aws rds-data")
            await run_sql(page, "select pg_sleep(40)::text")
            await button(page, "Cancel").click()
            await expect(results.get_by_role("alert")).to_contain_text("cancel")

            (found,) = account.aws(f"rds describe-db-clusters --db-cluster-identifier {managed}")[
                "DBClusters"
            ]
            await page.get_by_label("Endpoint").fill(f"{found['Endpoint']}:{found['Port']}")
            await run_sql(page, "select user, interval '1 day'")
            await expect(results.get_by_role("cell")).to_have_text(["dbadmin", "1 day"])

            await asyncio.to_thread(fleet.boreal, "clone", "console-copy", f"--from={managed}")
            await visit(page, "/sql?cluster=console-copy")
            await expect(await run_sql(page, "select user")).to_contain_text("dbadmin")

            await visit(page, "/")
            await perform(page, "Delete console-copy")
            assert "--control" in await perform(page, f"Delete {managed}")
