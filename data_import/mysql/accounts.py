"""Copies the source's accounts and roles, with their passwords and without SUPER-like rights."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from boreal.engines.mysql.privileges import INTERNAL_ACCOUNTS, MASTER_ROLE
from boreal.engines.mysql.tokens import quote_name
from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.mysql_inspection.inventory import databases
from boreal.mysql_inspection.session import Session, SqlFailed
from boreal.names import MASTER_USER
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from data_import.mysql import grants
from data_import.source import Finding, left_behind, note

_PLUGINS = frozenset(
    {"caching_sha2_password", "mysql_native_password", "sha256_password", "AWSAuthenticationPlugin"}
)
_BUILT_IN = frozenset({"mysql.sys", "mysql.session", "mysql.infoschema", MASTER_ROLE})
_RESERVED = INTERNAL_ACCOUNTS | {MASTER_USER, ""}
_PROVIDERS = frozenset({"rdsadmin", "rdsrepladmin", "rdsproxyadmin", "rdswriteforwarduser"})
_ACCOUNT = f"{grants.NAME}@{grants.NAME}"
_DEFAULT_ROLES = re.compile(rf" DEFAULT ROLE {_ACCOUNT}(?:,{_ACCOUNT})*(?= REQUIRE )")
_USERS = """SELECT user, host, plugin, hex(user_attributes->>'$.additional_password')
    FROM mysql.user ORDER BY 1, 2"""
"""A query for the accounts, with the secondary password hash that SHOW CREATE USER omits."""
_NO_SUCH_OBJECT = frozenset({1054, 1146, 1305, 3523, 3530})
"""The errors of a GRANT whose column, table, routine or role does not exist.

MySQL keeps the grants on a dropped object, and the import may have left out a role.
"""


@dataclass(slots=True)
class Accounts:
    """The statements that recreate the source's accounts, and lists of what is not copied."""

    creations: list[str] = field(default_factory=list, repr=False)
    grants: list[str] = field(default_factory=list)
    default_roles: list[str] = field(default_factory=list)
    imported: list[str] = field(default_factory=list)
    reserved: list[str] = field(default_factory=list)
    other_plugins: list[str] = field(default_factory=list)
    reduced: list[str] = field(default_factory=list)
    patterns: list[str] = field(default_factory=list)
    local: list[str] = field(default_factory=list)

    def findings(self) -> list[Finding]:
        """List the accounts and privileges that are left behind or will not work."""
        findings = (
            left_behind("accounts that are anonymous, Boreal's or the provider's", self.reserved),
            left_behind("accounts whose authentication plugin Boreal lacks", self.other_plugins),
            left_behind("privileges that the master user lacks, such as SUPER, of", self.reduced),
            left_behind("grants on databases made later that match a pattern", self.patterns),
            note("Boreal sees clients by IP address, so these cannot log in", self.local),
        )
        return [each for each in findings if each.objects]

    def digest(self) -> str:
        """A hash of the statements that recreate the source's accounts, which changes if any
        imported account does.
        """
        text = repr((self.creations, self.grants, self.default_roles))
        return hashlib.sha256(text.encode()).hexdigest()[:32]

    def create(self, target: Session) -> None:
        """Replace the users' accounts in the new cluster by the source's, without privileges."""
        if former := _users_accounts(target):
            target.rows(f"DROP USER {former}")
        for statement in self.creations:
            target.rows(statement)

    @contextmanager
    def as_definers(self, target: Session) -> Iterator[None]:
        """Create the accounts, locked and with temporary privileges, so that they can define views.

        They are created again without privileges when the context exits.

        MySQL checks that a view's definer may call its functions, but `grant` needs the views.
        """
        self.create(target)
        if accounts := _users_accounts(target):
            target.rows(f"ALTER USER {accounts} ACCOUNT LOCK")
            target.rows(f"GRANT SELECT, EXECUTE ON *.* TO {accounts}")
        yield
        self.create(target)

    def grant(self, target: Session, reporter: Reporter) -> None:
        """Grant the accounts their privileges and roles. The tables and routines must exist."""
        for statement in (*self.grants, *self.default_roles):
            try:
                target.rows(f"{TOOL_COMMENT} {statement}")  # version 3 lacks SET_ANY_DEFINER
            except SqlFailed as error:
                if error.number not in _NO_SUCH_OBJECT:
                    raise
                reporter.notice(printable(f"left out: {statement}; {error}"))


def read_accounts(source: Session) -> Accounts:
    """Read the source's accounts and grants, reduced to what the new cluster allows."""
    accounts, schemas = Accounts(), databases(source)
    wildcards = not source.value("SELECT @@partial_revokes")
    source.rows("SET print_identified_with_as_hex = ON")
    for user, host, plugin, secondary_hash in source.rows(_USERS):
        shown, account = f"{user}@{host}", _account(user, host)
        if user in _BUILT_IN:
            continue
        if user in _RESERVED | _PROVIDERS:
            accounts.reserved.append(shown)
        elif plugin not in _PLUGINS:
            accounts.other_plugins.append(f"{shown} ({plugin})")
        else:
            accounts.imported.append(shown)
            _add_creation(accounts, account, source.value(f"SHOW CREATE USER {account}"))
            if secondary_hash:
                first = f"CREATE USER {account} IDENTIFIED WITH {plugin} AS 0x{secondary_hash}"
                accounts.creations[-1:] = [first, _retaining(account, accounts.creations[-1])]
            lines = source.column(f"{TOOL_COMMENT} SHOW GRANTS FOR {account}")
            reduced = [grants.reduce(line, schemas, wildcards=wildcards) for line in lines]
            accounts.grants += [statement for each in reduced for statement in each.statements]
            accounts.patterns += [f"{each.pattern} to {shown}" for each in reduced if each.pattern]
            accounts.reduced += [shown] if any(each.lost for each in reduced) else []
            accounts.local += [shown] if ":" not in host and re.search("[a-zA-Z]", host) else []
    return accounts


def _add_creation(accounts: Accounts, account: str, statement: str) -> None:
    """Add a CREATE USER to `accounts`. Its default roles may not exist yet, and are set later."""
    if roles := _DEFAULT_ROLES.search(statement, len(f"CREATE USER {account}")):
        accounts.default_roles.append(f"ALTER USER {account}{roles[0]}")
        statement = statement[: roles.start()] + statement[roles.end() :]
    accounts.creations.append(statement)


def _retaining(account: str, creation: str) -> str:
    """Turn a CREATE USER into an ALTER USER that keeps the present password as the secondary."""
    identified, _, options = creation.removeprefix(f"CREATE USER {account}").partition(" REQUIRE ")
    return f"ALTER USER {account}{identified} RETAIN CURRENT PASSWORD REQUIRE {options}"


def _users_accounts(target: Session) -> str:
    present = target.rows("SELECT user, host FROM mysql.user")
    kept = _BUILT_IN | _RESERVED | _PROVIDERS
    return ", ".join(_account(*each) for each in present if each[0] not in kept)


def _account(user: str, host: str) -> str:
    return f"{quote_name(user)}@{quote_name(host)}"
