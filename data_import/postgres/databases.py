"""A database's own properties: encoding, locale, owner, privileges and settings."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Self

from boreal.engines import locales
from boreal.engines.quoting import identifier, literal
from boreal.errors import EngineError
from boreal.names import DATABASE
from boreal.operations.reporter import Reporter
from data_import.postgres.capabilities import Capabilities
from data_import.postgres.roles import ADMIN, INTEGRATION, is_built_in
from data_import.postgres.server import Session, explained, run
from data_import.source import Finding, left_behind

_DATABASE = """
select datname, pg_get_userbyid(datdba), datconnlimit, shobj_description(oid, 'pg_database'),
  pg_encoding_to_char(encoding), datcollate::text, datctype::text,
  coalesce(to_jsonb(d) ->> 'datlocprovider', 'c'),
  coalesce(to_jsonb(d) ->> 'daticulocale', to_jsonb(d) ->> 'datlocale', ''),
  coalesce(to_jsonb(d) ->> 'daticurules', '')
from pg_database d where datname = current_database()
"""
_GRANTS = """
select privilege_type, case when grantee <> 0 then pg_get_userbyid(grantee) end, is_grantable
from pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba)))
where datname = current_database() and grantee <> datdba order by 1, 2
"""
_SETTINGS = """
select case when setrole <> 0 then pg_get_userbyid(setrole) end, setdatabase <> 0, key,
  substr(entry, length(key) + 2),
  exists (select from pg_settings where lower(name) = lower(key) and context = 'user')
from pg_db_role_setting, unnest(setconfig) entry, split_part(entry, '=', 1) key
where setdatabase in (0, (select oid from pg_database where datname = current_database()))
order by 1, 2, 3
"""
_READ_ONLY = "default_transaction_read_only"
_BUILTIN, _ICU, _LIBC = "b", "i", "c"


@dataclass(frozen=True, slots=True, kw_only=True)
class Locale:
    """A database's encoding and collation. The defaults are those of a new cluster."""

    encoding: str = "UTF8"
    collate: str = locales.AURORA
    ctype: str = locales.AURORA
    provider: str = _LIBC
    provider_locale: str = ""
    icu_rules: str = ""

    @classmethod
    def default_for(cls, encoding: str) -> Self:
        """The locale of a database with this encoding that names none."""
        return cls() if encoding == "UTF8" else cls(encoding=encoding, collate="C", ctype="C")

    def __str__(self) -> str:
        libc = self.collate if self.collate == self.ctype else f"{self.collate}/{self.ctype}"
        kind = "ICU" if self.provider == _ICU else "built-in"
        name = libc if self.provider == _LIBC else f"{kind} {self.provider_locale}"
        return f"{self.encoding} with {name.replace('.utf8', '.UTF-8')}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """One ALTER ROLE or ALTER DATABASE ... SET."""

    role: str | None
    in_database: bool
    name: str
    value: str
    for_anyone: bool
    """Whether the setting can be set without being a superuser."""

    @property
    def is_copied(self) -> bool:
        """Whether the import copies the setting: the master user can set it, and it is not for a
        built-in role.
        """
        in_scope = not is_built_in(self.role) if self.role else self.in_database
        return (
            self.for_anyone and in_scope and not self.name.endswith(("tablespace", "tablespaces"))
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Database:
    """A database of the source."""

    name: str
    owner: str
    connection_limit: int
    comment: str | None
    locale: Locale
    grants: tuple[tuple[str, str | None, bool], ...]
    """The database's grants, as (privilege, grantee or None for PUBLIC, grant option)."""
    settings: tuple[Setting, ...]


def read_database(source: Session) -> Database:
    """Read the properties of the session's database."""
    ((name, owner, limit, comment, *locale),) = run(source, _DATABASE)
    return Database(
        name=name,
        owner=owner,
        connection_limit=limit,
        comment=comment,
        locale=Locale(**dict(zip(Locale.__slots__, locale, strict=True))),
        grants=tuple(run(source, _GRANTS)),
        settings=tuple(
            Setting(**dict(zip(Setting.__slots__, row, strict=True)))
            for row in run(source, _SETTINGS)
        ),
    )


def new_locale(database: Database, capabilities: Capabilities) -> Locale:
    """Return the new database's locale: the source's, as far as the instances have it."""
    wanted = database.locale
    if database.name == DATABASE:  # it is created with the cluster, from the name of one locale
        name = wanted.collate
        is_possible = wanted.encoding == "UTF8" and wanted.provider == _LIBC
        return (
            Locale(collate=name, ctype=name)
            if is_possible and capabilities.has_locale(name)
            else Locale()
        )
    fallback = Locale.default_for(wanted.encoding).collate
    collate, ctype = (
        name if capabilities.has_locale(name) else fallback
        for name in (wanted.collate, wanted.ctype)
    )
    has = {_ICU: capabilities.icu, _BUILTIN: capabilities.major.has_builtin_locales}
    if has.get(wanted.provider):
        return replace(wanted, collate=collate, ctype=ctype)
    return Locale(encoding=wanted.encoding, collate=collate, ctype=ctype)


def cluster_locale(databases: Iterable[Database], capabilities: Capabilities) -> str:
    """The locale that a new cluster needs for these databases; empty for the default."""
    for database in databases:
        if database.name == DATABASE and (locale := new_locale(database, capabilities)) != Locale():
            return locale.collate
    return ""


def check_database(database: Database, capabilities: Capabilities) -> Iterator[Finding]:
    """Yield the findings about a database's locale and settings that cannot be carried over."""
    locale = new_locale(database, capabilities)
    if str(locale) != str(database.locale):
        why = (
            "a cluster cannot be created with the other"
            if database.name == DATABASE
            else "the instances lack the other"
        )
        yield left_behind(
            f"the locale of the database {database.name}, {database.locale}. It gets {locale}, as "
            f"{why}; text may sort differently"
        )
    if lost := [each for each in database.settings if not each.is_copied]:
        names = [f"{each.name} of {each.role or database.name}" for each in lost]
        yield left_behind("settings of roles and databases that the import cannot set", names)


def create_database(target: Session, database: Database, capabilities: Capabilities) -> None:
    """Create an empty database that the master user owns, unless it is the default database."""
    if database.name == DATABASE:
        return
    locale = new_locale(database, capabilities)
    options = {"encoding": locale.encoding, "lc_collate": locale.collate, "lc_ctype": locale.ctype}
    if locale.provider == _ICU:
        options |= {"locale_provider": "icu", "icu_locale": locale.provider_locale}
        options |= {"icu_rules": locale.icu_rules} if locale.icu_rules else {}
    elif locale.provider == _BUILTIN:
        options |= {"locale_provider": "builtin", "builtin_locale": locale.provider_locale}
    chosen = " ".join(f"{key} {literal(text)}" for key, text in options.items())
    with explained(f"cannot create the database {database.name}"):
        run(target, f"create database {identifier(database.name)} template template0 {chosen}")


def configure_database(target: Session, database: Database, reporter: Reporter) -> None:
    """Give the filled database its owner, privileges and settings."""
    name = f"database {identifier(database.name)}"
    if database.owner != ADMIN:
        run(target, f"alter {name} owner to {identifier(database.owner)}")
    run(target, f"alter {name} connection limit {database.connection_limit:d}")
    if database.comment:
        run(target, f"comment on {name} is {literal(database.comment)}")
    run(target, f"revoke all on {name} from public")
    for privilege, grantee, grantable in database.grants:
        if grantee == INTEGRATION:
            continue
        whom = identifier(grantee) if grantee else "public"
        run(target, f"grant {privilege} on {name} to {whom}{' with grant option' * grantable}")
    for setting in database.settings:
        if setting.is_copied:
            try:
                _set(target, name, setting)
            except EngineError as error:  # such as a setting of another version
                reporter.notice(f"left behind: {error.message}")


def reconfigure_database(target: Session, database: Database, reporter: Reporter) -> None:
    """Replace the owner, privileges and settings that `configure_database` has given the session's
    database. It stays read-only.
    """
    name, former = f"database {identifier(database.name)}", read_database(target)
    for grantee in {grantee for _, grantee, _ in former.grants if grantee} - {INTEGRATION}:
        run(target, f"revoke all on {name} from {identifier(grantee)} cascade")
    for setting in former.settings:
        if setting.is_copied and (setting.role or setting.name != _READ_ONLY):
            run(target, f"alter {_holder(name, setting)} reset {identifier(setting.name)}")
    configure_database(target, database, reporter)
    set_read_only(target, database.name)


def set_read_only(target: Session, database: str) -> None:
    """Make the database read-only for new sessions until the cut-over.

    Subscriptions still write.
    """
    run(target, f"alter database {identifier(database)} set {_READ_ONLY} = on")


def reset_read_only(target: Session, database: Database) -> None:
    """Undo `set_read_only`. The source's own value of that setting stays."""
    name = f"database {identifier(database.name)}"
    run(target, f"alter {name} reset {_READ_ONLY}")
    for each in database.settings:
        if each.name == _READ_ONLY and each.is_copied and not each.role:
            run(target, f"alter {name} set {_READ_ONLY} = {literal(each.value)}")


def _set(target: Session, database: str, setting: Setting) -> None:
    """Apply one setting by ALTER ROLE or ALTER DATABASE.

    FROM CURRENT takes the value as it is stored; a literal would turn a list into one item.
    """
    whose = _holder(database, setting)
    with explained(f"the setting {setting.name} of {whose}"), target.transaction():
        target.execute("select set_config(%s, %s, true)", (setting.name, setting.value))
        run(target, f"alter {whose} set {identifier(setting.name)} from current")


def _holder(database: str, setting: Setting) -> str:
    """Return the role or database that has a setting, as ALTER names it."""
    if not setting.role:
        return database
    return f"role {identifier(setting.role)}{f' in {database}' * setting.in_database}"
