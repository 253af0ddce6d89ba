"""Chooses scripts, and runs them on Boreal and on the oracle from interleaved sessions.

One thread sends each statement to both. Scripts that are open at the same time use different
tables, so none waits for a lock and the oracle's answers are the only right ones.
"""

from __future__ import annotations

import re
from collections import Counter
from contextlib import ExitStack, closing
from dataclasses import replace
from enum import StrEnum
from typing import NamedTuple

from boreal.engines import MYSQL
from tests.differential.scripts import (
    DATABASE,
    OTHER_PASSWORD,
    OWNER,
    PASSWORD,
    Kind,
    Script,
    named_script,
    read_scripts,
)
from tests.support.random_sql import RandomSql, source_tables

ALL_KINDS = frozenset(Kind)
ROWS_ONLY = frozenset({Kind.WRITES, Kind.SESSION, Kind.CASCADES})
PROXY_CONNECTIONS = 3
_OPEN_SCRIPTS = 4
_KEYS = 60
_WITHOUT_LOCKS = "constants"
_GENERATED = Script(name="generated", statements=(), kind=Kind.MIGRATION, weight=8, pins=True)
_TABLE_NAME = re.compile(
    r"\b(shop|tenants|tenant_\d+|customers|(open_)?orders|audit|(own_)?notes|events|documents"
    r"|żółw|places|reports|witnessed|bulk|coupons|visits|scratch|copied"
    r"|baskets|items|stickers|archived|shelves|boxes)\b"
)
_TEXTS = (
    "",
    " ",
    "NULL",
    "Banana",
    "apple ",
    "Äpfel",
    "it''s",
    "a\tb\nc",
    "żółw 🐢 turtles",
    ":x ?",
)
_ZONES = ("+00:00", "+09:00", "-08:00")
_POSTGRES_SETTINGS = (
    "extra_float_digits = 0",
    "datestyle = 'SQL, DMY'",
    "intervalstyle = iso_8601",
)
_MYSQL_SETTINGS = (
    "sql_mode = 'TRADITIONAL'",
    "sql_mode = ''",
    "transaction_isolation = 'READ-COMMITTED'",
)


class Route(StrEnum):
    DIRECT = "direct"
    PROXY = "proxy"
    DATA_API = "Data API"


class Client(NamedTuple):
    route: Route
    number: int
    user: str
    database: str


_OBSERVER = Client(Route.PROXY, -1, OWNER, DATABASE)
"""Borrows whichever connection another client has just left, and reads the session's state."""


class Workload:
    def __init__(self, oracle, size, chance, log, *, mixes_case=False):
        self._mixes_case = mixes_case
        self._oracle, self._size, self._chance, self._log = oracle, size, chance, log
        self._engine = oracle.engine
        self._scripts = [*read_scripts(self._engine, "workload"), _GENERATED]
        self._generator = RandomSql(self._engine, chance)
        self.outcomes = Counter()
        """How many statements ended with each error, or with none."""

    def transaction(self, chance):
        """The statements of one transaction of the owner, without its begin and end."""
        wanted = (Kind.WRITES, OWNER, DATABASE)
        scripts = [
            each for each in self._scripts if (each.kind, each.user, each.database) == wanted
        ]
        return self._filled(chance.choice(scripts), chance).statements

    def run(self, connectors, routes, kinds, count):
        """Run `count` scripts. Each of the `connectors` opens a `Client`'s session on one side."""
        sessions, running = {}, {}

        def send(client, *statements):
            if client not in sessions:
                sessions[client] = [stack.enter_context(closing(x(client))) for x in connectors]
                statements = (*self._settings(client), *statements)
            for statement in statements:
                self._send(client, sessions[client], statement)

        with ExitStack() as stack:
            while count or running:
                if count and len(running) < _OPEN_SCRIPTS:
                    count -= self._start_one(running, routes, kinds)
                client = self._chance.choice(list(running))
                script, remaining = running[client]
                send(client, remaining.pop(0))
                if client.route is Route.PROXY and self._chance.random() < 0.7:
                    send(_OBSERVER, *named_script(self._engine, "session-state").statements)
                if not remaining:
                    del running[client]
                    for session in sessions.pop(client) if script.pins else ():
                        session.close()

    def _start_one(self, running, routes, kinds):
        chance = self._chance
        locked = {script.name for script, _ in running.values()} - {_WITHOUT_LOCKS}
        free = [each for each in self._scripts if each.kind in kinds and each.name not in locked]
        (script,) = chance.choices(free, [each.weight for each in free])
        if script.kind is not Kind.WRITES:
            routes = [each for each in routes if each is not Route.DATA_API]
        if sum(each.route is Route.PROXY for each in running) >= PROXY_CONNECTIONS - 1:
            routes = [each for each in routes if each is not Route.PROXY]
        number = chance.randrange(len(_ZONES)) if script.user == OWNER else 0
        client = Client(chance.choice(routes), number, script.user, script.database)
        if client in running:
            return False
        if script.kind is Kind.MIGRATION:  # much DDL pins
            script = replace(script, pins=True)
        running[client] = script, self._statements(script, _ZONES[number])
        return True

    def _statements(self, script, zone):
        chance = self._chance
        if script == _GENERATED:
            schema = DATABASE if self._engine == MYSQL else "public"
            tables = source_tables(self._oracle.rows, schema)
            return ["begin", *self._generator.transaction(tables, ddl_share=0.4), "commit"]
        statements = list(self._filled(script, chance, zone).statements)
        if script.kind is not Kind.WRITES or chance.random() < 0.3:
            return statements
        if chance.random() < 0.3:
            undone = self._filled(script, chance, zone).statements
            statements += ["savepoint undone", *undone, "rollback to savepoint undone"]
        return ["begin", *statements, "commit" if chance.random() < 0.85 else "rollback"]

    def _filled(self, script, chance, zone=_ZONES[0]):
        script = script.filled(
            key=chance.randint(1, _KEYS),
            other=chance.randint(1, _KEYS),
            small=chance.randrange(4),
            tenant=chance.randrange(self._size.tables),
            text=f"'{chance.choice(_TEXTS)}'",
            long=f"'{chance.randbytes(3000).hex()}'",
            time=f"'2026-03-0{chance.randint(1, 3)} {chance.choice(('01', '22'))}:30:00'",
            password=f"'{chance.choice((PASSWORD, OTHER_PASSWORD))}'",
            zone=f"'{zone}'",
        )
        return _in_mixed_case(script, chance) if self._mixes_case else script

    def _settings(self, client):
        zone = _ZONES[client.number]
        if client.route is Route.DATA_API:
            return []
        if self._engine == MYSQL:
            return [f"set time_zone = '{zone}'", f"set {_MYSQL_SETTINGS[client.number]}"]
        if client.route is Route.PROXY:  # they would pin
            return []
        return [f"set time zone '{zone}'", f"set {_POSTGRES_SETTINGS[client.number]}"]

    def _send(self, client, sessions, statement):
        who = f"{client.route} {client.user} {client.number}"
        self._log(f"{who}: {statement[:400]!r}")
        answers = [session.run(statement) for session in sessions]
        self.outcomes[answers[0].error] += 1
        if answers[0].error:
            self._log(f"    {answers[0].message!r}")
        assert_same_answer(f"{who}: {statement}", answers[0], answers[-1])


def _in_mixed_case(script, chance):
    def spelled(found):
        return chance.choice((str.lower, str.upper, str.title))(found[0])

    statements = tuple(_TABLE_NAME.sub(spelled, each) for each in script.statements)
    return replace(script, statements=statements)


def assert_same_answer(statement, expected, found):
    if found != expected:
        raise AssertionError(f"{statement[:600]}\n  stock:  {expected}\n  Boreal: {found}")
