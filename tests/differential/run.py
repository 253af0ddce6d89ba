"""One run: an application on the oracle and on a cluster, which goes through operations."""

from __future__ import annotations

import itertools
import random
from contextlib import ExitStack, nullcontext, suppress
from datetime import UTC, datetime
from functools import cached_property, partial

from boreal.engines import MYSQL, POSTGRES
from tests.differential import comparison, oracle
from tests.differential.background import BackgroundWriter, Keeps
from tests.differential.cluster import VERSION_3, Cluster
from tests.differential.disturbances import disturbed
from tests.differential.expected import Remedy, find_refusal
from tests.differential.fleets import DEPLOYMENTS, FAILURES, local_fleet
from tests.differential.proxy import Proxy
from tests.differential.scripts import GUEST, PASSWORD, Kind
from tests.differential.sessions import DataApiSession, reconnecting
from tests.differential.steps import Step
from tests.differential.warehouse import compare_warehouse
from tests.differential.workload import ALL_KINDS, ROWS_ONLY, Route, Workload
from tests.support.regions import WEST
from tests.support.waiting import until

_SCRIPTS, _SCRIPTS_MEANWHILE = 40, 15
_MIGRATING_SHARE = {POSTGRES: 0.15, MYSQL: 0.7}
"""PostgreSQL's logical replication carries no DDL, so those steps are refused at first."""
_REPETITIONS = 3
_REMEDIES = 4
"""Statements may undo one between an operation's two calls, and again after it starts over."""
_PROXY_LOGIN_S = 30
_TWO_PHASE_COMMIT = "max_prepared_transactions=10"


class _StartOver(Exception):
    """An operation was refused, and has to begin again."""


class Run(ExitStack):
    """Between steps, `cluster` holds what the oracle holds.

    Within a step `cluster` is None while the application is on another server, which is `writer`.
    """

    def __init__(self, engine, size, log, *, version_3=False, lower_case=False):
        super().__init__()
        self.version_3, self.lower_case = version_3, lower_case
        self.engine, self.size, self.log = engine, size, log
        self.chance = random.Random()
        self.step = self.oracle = self.workload = self.fleet = self.cluster = self.writer = None
        self.refusals = []
        """Those of the present step."""
        self.may_migrate = False
        """Whether this step changes the schema and accounts while a logical replica follows."""
        self._fleets, self._proxies = [], {}
        self._names, self._numbers = itertools.count(1), itertools.count(1)
        self._assigned = None

    # --- the whole -------------------------------------------------------------------------------

    def begin(self, against, seed):
        self.step = Step("begin", seed)
        self.chance.seed(seed)
        self.oracle = self.enter_context(
            oracle.running_oracle(self.engine, version_3=self.version_3, lower_case=self.lower_case)
        )
        self.workload = Workload(
            self.oracle, self.size, self.chance, self.log, mixes_case=self.lower_case
        )
        self.fleet = self.enter_context(DEPLOYMENTS[against](self.log))
        self._fleets.append(self.fleet)
        if against == "kubernetes":  # an installation may outlive the run
            self.callback(_best_effort, partial(self.continue_outside, None))
        cluster = self.new_cluster()
        options = (f"--engine={self.engine}", "--pause-after=never", *self.maybe("--encrypt"))
        options += ("--setting=lower_case_table_names=1",) * self.lower_case
        if self.engine == POSTGRES:
            options += (f"--setting={_TWO_PHASE_COMMIT}",)
        self.fleet.boreal("create", cluster.name, *options, *self.version_options)
        self.continue_on(cluster)
        oracle.create_admin(self.writer, *cluster.master_login())
        oracle.install(self.oracle, self.writer, self.size)
        self._await_instances()

    def take(self, step, operation):
        """Statements, the operation, and the comparison."""
        self.step, self.refusals = step, []
        self.chance.seed(step.seed)
        self.may_migrate = self.chance.random() < _MIGRATING_SHARE[self.engine]
        self.statements(ALL_KINDS, _SCRIPTS)
        # Most operations restart the reader from the volume, which would hide what it has replayed.
        self._compare_reader(self._next_revision(), comparison.read_contents(self.writer))
        try:
            operation.carry_out(self)
        except _StartOver:
            self.may_migrate = False
            self.drop_others()
            operation.carry_out(self)
        self.drop_others()
        self.compare()

    def end(self):
        """Drop everything. Nothing may remain."""
        self.cluster.release()
        self._assert_no_replication()
        for proxy in self._proxies.values():
            proxy.close()
        oracle.uninstall(self.writer)
        self.continue_outside(self.oracle)
        for fleet in self._fleets:
            _until_empty(fleet.leftovers)
        self._assert_no_crashes()

    # --- for operations --------------------------------------------------------------------------

    @property
    def version_options(self):
        """The options that give a new cluster the run's version of Aurora MySQL."""
        return [f"--engine-version={VERSION_3}"] * self.version_3

    def new_name(self):
        return f"app{next(self._names)}"

    def new_cluster(self, fleet=None):
        """One that does not exist yet."""
        return Cluster(fleet or self.fleet, self.new_name(), self.engine)

    def maybe(self, option):
        return [option] * self.chance.randrange(2)

    def continue_on(self, cluster):
        if self.cluster and self.cluster != cluster:
            self.cluster.delete_integration()
            if self.cluster.fleet is cluster.fleet:  # else they are one global cluster
                self.cluster.leave_global_cluster()
        self.fleet, self.cluster, self.writer = cluster.fleet, cluster, cluster.writer()

    def continue_outside(self, server):
        """Drop the cluster: the application is on `server` now."""
        if self.cluster:
            self.cluster.release()
        self.cluster, self.writer = None, server
        self.drop_others()

    def drop_others(self):
        """Drop all clusters and snapshots but the present cluster and its secondary."""
        if self.cluster:
            self.cluster.delete_deployment()
        for fleet in self._fleets:
            entries = fleet.entries()
            # An import first: its source must still be there.
            for name in sorted(entries, key=lambda name: not entries[name]["import"]):
                is_needed = self.cluster and (name == self.cluster.name or entries[name]["global"])
                if not is_needed:
                    fleet.drop(name)

    @cached_property
    def regions(self):
        """Two linked fleets."""
        self._fleets.append(self.enter_context(local_fleet(self.log, WEST)))
        self.fleet.boreal("global link", self._fleets[-1].directory)
        self._fleets[-1].log_in()
        return self._fleets

    @property
    def proxy(self):
        if self.fleet not in self._proxies:
            self._proxies[self.fleet] = Proxy(self.fleet, self.engine, self.new_name())
            self.callback(_best_effort, self._proxies[self.fleet].close)
            self._proxies[self.fleet].create()
        return self._proxies[self.fleet]

    def on_both(self, script):
        answers = [server.run_script(script) for server in {self.oracle, self.writer}]
        assert answers[0] == answers[-1], f"{script}: {answers}"

    def statements(self, kinds=ALL_KINDS, count=_SCRIPTS_MEANWHILE):
        """Interleaved sessions on the oracle and on the writer."""
        connectors, routes = [partial(_connect, self.oracle)], [Route.DIRECT]
        if self.writer is not self.oracle:
            connectors.append(self._connect)
        if self.cluster:
            self.proxy.attach(self.cluster, self.writer)
            routes += (Route.PROXY, Route.PROXY, Route.DATA_API)
        else:
            kinds -= {Kind.CASCADES}
        self.workload.run(connectors, routes, kinds, count)
        self.on_both("use-counters")
        self._assigned = comparison.read_assigned_numbers(self.writer)
        self._next_revision()

    def statements_while_replicated(self, also=frozenset()):
        """Mostly such as logical replication carries."""
        self.statements(ROWS_ONLY | {Kind.MIGRATION} | also if self.may_migrate else ROWS_ONLY)

    def statements_to_undo(self):
        """Statements that the oracle does not get. Returns a time before them."""
        before = datetime.now(UTC)
        self.workload.run([self._connect], [Route.DIRECT], ALL_KINDS, _SCRIPTS_MEANWHILE)
        return before

    def _connect(self, client):
        if client.route is Route.DATA_API:
            api, secret = self.fleet.client("rds-data"), self.proxy.secrets[client.user]
            return DataApiSession(api, self.cluster.arn, secret, client.database)
        return _connect(self.proxy.writer if client.route is Route.PROXY else self.writer, client)

    def attempt(self, action, lasts_s, keeps=Keeps.ALL):
        """Call `action` under the step's disturbance, until it succeeds.

        It returns the cluster to continue on, if that is another, and must be safe to repeat. A
        client writes meanwhile, unless `keeps` is None. A disturbance comes within `lasts_s`.
        """
        while True:
            client = self._background_writer()
            with client.running() if keeps else nullcontext():
                result, refusal = self._call(action, lasts_s)
            if result:
                self.continue_on(result)
            # What was to be undone is still there after a refusal.
            is_comparable = not refusal or keeps not in {Keeps.NONE, Keeps.LAST}
            if keeps and is_comparable and self.writer is not self.oracle:
                client.replay(self.writer, self.oracle, Keeps.ALL if refusal else keeps)
                reconnecting(self.accept_differences)
            if not refusal:
                return
            if is_comparable:
                self._compare_server("after a refusal, the writer", self.writer)
            self._remedy(refusal)

    def _background_writer(self):
        chance = random.Random(self.chance.random())
        by_proxy = self.cluster and chance.random() < 0.3
        # A proxy would hold its client until the former primary has a writer again.
        by_proxy = by_proxy and self.step.operation != "region-switchover"
        server = self.proxy.writer if by_proxy else self.writer
        return BackgroundWriter(server, self._numbers, partial(self.workload.transaction, chance))

    def _call(self, action, lasts_s):
        """The result or the expected refusal. A disturbed call may fail, and is then repeated."""
        step, disturbance = self.step, disturbed(self, lasts_s)
        repetitions = _REPETITIONS if step.kill or step.overlap else 0
        while True:
            try:
                with disturbance:
                    return action(), None
            except FAILURES as error:
                self.log(str(error))
                if refusal := find_refusal(step.operation, str(error), migrated=self.may_migrate):
                    return None, refusal
                if not repetitions:
                    raise
            repetitions, disturbance = repetitions - 1, nullcontext()

    def _remedy(self, refusal):
        assert self.refusals.count(refusal) < _REMEDIES, f"the remedy does not help: {refusal}"
        self.refusals.append(refusal)
        match refusal.remedy:
            case Remedy.START_OVER:
                raise _StartOver
            case Remedy.DELETE_INTEGRATION:
                self.cluster.delete_integration()
            case Remedy.LEAVE_GLOBAL_CLUSTER:
                self.cluster.leave_global_cluster()
            case Remedy.ENABLE_LOGICAL_REPLICATION:
                self.cluster.enable_logical_replication()
                reconnecting(self.accept_differences)
            case script:
                self.on_both(script)

    # --- checks ----------------------------------------------------------------------------------

    def compare(self):
        self.log("comparing")
        self._allow_two_phase_commit()
        self._await_instances()
        self.cluster.enable_data_api()
        reconnecting(self.accept_differences)
        revision = self._next_revision()
        expected = comparison.read_contents(self.oracle)
        self._compare_server("the writer", self.writer, expected)
        self._compare_reader(revision, expected)
        self._check_proxy()
        if self.engine == POSTGRES:
            listed = self.writer.rows("select datname from pg_database where datname = 'rdsadmin'")
            assert listed, "the database rdsadmin is missing"
        else:
            ((version,),) = self.writer.rows("select version()")
            assert version.startswith("8.0.") == self.version_3, "Aurora's version has changed"
        if integration := self.cluster.integration():
            name = integration["IntegrationName"]
            compare_warehouse(self.fleet.account, name, self.oracle, revision)
        else:
            self._assert_no_replication()
        comparison.assert_owners_keep_rights(self.oracle, self.writer)
        self._assert_no_crashes()

    def _allow_two_phase_commit(self):
        """The result of a migration has Aurora's defaults, whatever its source had."""
        read = partial(self.writer.rows, "show max_prepared_transactions")
        if self.engine == POSTGRES and reconnecting(read)[0][0] == "0":
            self.cluster.reboot_with(_TWO_PHASE_COMMIT)

    def _await_instances(self):
        """A writer and a reader."""
        cluster = self.cluster
        if len(cluster.described()["DBClusterMembers"]) < 2:
            cluster.boreal("add-reader")
        cluster.boreal("wait", "--readers=1")
        cluster.await_available()

    def _next_revision(self):
        revision = next(self._numbers)
        for server in {self.oracle, self.writer}:
            server.rows(f"update journal set revision = {revision} where id = 0")
        return revision

    def _compare_server(self, where, server, expected=None):
        def read():
            return comparison.read_contents(server) | comparison.read_assigned_numbers(server)

        expected = (expected or comparison.read_contents(self.oracle)) | self._assigned
        comparison.assert_same_contents(where, expected, reconnecting(read))

    def _compare_reader(self, revision, expected):
        reader = self.cluster.reader()
        until(lambda: _revision(reader) == revision, "the reader to catch up")
        self._compare_server("the reader", reader, expected)

    def _compare_unlogged_table(self):
        """Only a writer can read it."""
        found = {"staging": self.writer.rows("table staging")}
        expected = {"staging": self.oracle.rows("table staging")}
        comparison.assert_same_contents("the writer", expected, found)

    def accept_differences(self):
        """Counters may have skipped values."""
        if self.engine == POSTGRES:
            self._compare_unlogged_table()
        comparison.advance_counters(self.oracle, self.writer)

    def _check_proxy(self):
        proxy, admitted = self.proxy, self.oracle.admits(GUEST, PASSWORD)
        proxy.attach(self.cluster, self.writer)
        reconnecting(lambda: comparison.assert_refuses_writes("the READ_ONLY proxy", proxy.reader))
        until(
            lambda: reconnecting(lambda: proxy.writer.admits(GUEST, PASSWORD)) == admitted,
            f"the proxy to {'admit' if admitted else 'refuse'} the guest, as stock does",
            _PROXY_LOGIN_S,
        )

    def _assert_no_replication(self):
        for server in (self.oracle, self.writer):
            _until_empty(partial(server.run_script, "replication-leftovers"))

    def _assert_no_crashes(self):
        crashes = self.fleet.crashes()
        assert not crashes, "\n".join(crashes)


def _best_effort(clean_up):
    """After a failure, which another one must not hide."""
    with suppress(*FAILURES):
        clean_up()


def _connect(server, client):
    return server.connect(client.user, client.database)


def _revision(server):
    return int(reconnecting(lambda: server.rows("select revision from journal where id = 0"))[0][0])


def _until_empty(leftovers):
    shown = ["the removal of"]

    def is_empty():
        shown[1:] = leftovers()
        return len(shown) == 1

    until(is_empty, shown)
