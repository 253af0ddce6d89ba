"""Goal: `boreal integration` and `boreal warehouse sql` do what docs/zero-etl.md says.

Method: the real command follows one integration of a cluster from its creation to its deletion, in
the order of the tests. The source has a table without a key, and text that needs quoting.
"""

import shlex
import signal
import subprocess

import pytest

from tests.e2e.zero_etl.command import rows, run, status
from tests.e2e.zero_etl.replicated import emptied
from tests.support.command import BOREAL
from tests.support.waiting import TIMEOUT_S, until

NAME = "commands"
THERE = (f"--workgroup={NAME}",)
TABLES = r"""
    create table "It's ""odd"".x" (id int primary key, amount numeric(30, 10), note text);
    insert into "It's ""odd"".x" values
        (1, 12345678901234567890.0123456789, E'\x1b[31mred,\n'), (2, null, '');
    create table keyless (id int);
    insert into keyless values (5)
"""
ODD = '"It\'s ""odd"".x"'


@pytest.fixture(scope="module")
def source(fleet, postgres_cluster):
    emptied(postgres_cluster).query(TABLES)
    yield postgres_cluster
    run(fleet, "integration drop", NAME, "--yes", exit_code=None)


@pytest.fixture(scope="module")
def printed(fleet, source):
    """By `create`."""
    options = (NAME, f"--cluster={source.config.name}", f"--target={NAME}", "--database=postgres")
    return run(fleet, "integration create", *options).stdout


def states(fleet):
    (database,) = status(fleet, NAME)["databases"]
    return {each["name"]: each["state"] for each in database["tables"]}


def test_create_names_failed_tables_and_a_command_that_works(printed):
    (failed,) = (each for each in printed.splitlines() if "public.keyless" in each)
    assert "primary key" in failed
    _, *suggested = shlex.split(printed.partition("Query it:")[2].splitlines()[0])
    assert subprocess.check_output([BOREAL, *suggested, "--csv"], text=True).split()[1] == "2"


@pytest.mark.usefixtures("printed")
def test_values_are_exact_and_a_table_has_no_control_characters(fleet):
    statement = f"select amount, note from {ODD} order by id"
    assert run(fleet, "warehouse sql", *THERE, "--csv", stdin=statement).stdout == (
        'amount,note\n12345678901234567890.0123456789,"\x1b[31mred,\n"\n,""\n'
    )
    assert "\\x1b[31mred,\\n" in run(fleet, "warehouse sql", *THERE, statement).stdout


@pytest.mark.usefixtures("printed")
def test_a_failed_statement_and_a_refused_command_have_their_exit_codes(fleet):
    failed = run(fleet, "warehouse sql", *THERE, "select * from keyless", exit_code=1)
    assert (failed.stdout, "primary key" in failed.stderr) == ("", True)
    refused = run(fleet, "warehouse sql", "--workgroup=nowhere", "select 1", exit_code=2)
    assert NAME in refused.stderr


@pytest.mark.usefixtures("printed")
def test_ctrl_c_cancels_the_statement(fleet, account):
    endless = "select max(n % 9) from generate_series(1, 1000000000000000) g(n)"
    client = account.client("redshift-data")

    def listed(state):
        found = client.list_statements(Status=state)["Statements"]
        return any(each["QueryString"] == endless for each in found)

    words = (BOREAL, "warehouse", "sql", f"--data-dir={fleet.directory}", *THERE, endless)
    command = ["env", "--default-signal=INT", *words]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as running:
        try:
            until(lambda: listed("STARTED"), "the statement to run")
        finally:
            running.send_signal(signal.SIGINT)
        _, said = running.communicate(timeout=TIMEOUT_S)
    assert (running.returncode, "was cancelled" in said) == (130, True), said
    assert listed("ABORTED")


@pytest.mark.usefixtures("printed")
@pytest.mark.long
def test_refresh_and_modify(fleet, source):
    run(fleet, "integration refresh", NAME, "--table=nowhere", exit_code=2)
    assert "1 table" in run(fleet, "integration refresh", NAME, '--table=It\'s "odd".x').stdout
    source.query("alter table keyless add primary key (id)")
    until(lambda: set(states(fleet).values()) == {"Synced"}, "both tables to be copied")
    run(fleet, "integration modify", NAME, "--filter=nonsense", exit_code=2)
    without = "--filter=include: postgres.*.*, exclude: postgres.*.keyless"
    run(fleet, "integration modify", NAME, without)
    until(lambda: "keyless" not in states(fleet), "the table to be dropped")


@pytest.mark.usefixtures("printed")
def test_drop_asks_first_and_leaves_the_tables(fleet):
    run(fleet, "integration drop", NAME, stdin="n\n", exit_code=2)
    assert status(fleet, NAME)["workgroup"] == NAME
    run(fleet, "integration drop", NAME, stdin="y\n")
    until(lambda: run(fleet, "integration status", NAME, exit_code=None).returncode == 2, "its end")
    assert rows(fleet, f"select count(*) from {ODD}", *THERE, f"--database={NAME}") == [[2]]
