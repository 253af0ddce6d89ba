"""The engine, build, mode and locale that `boreal up` gives the first cluster."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from boreal.engines import MYSQL, POSTGRES, locales, majors
from boreal.engines.mysql import installation as mysql_installation
from boreal.engines.postgres import build_choices
from boreal.engines.postgres import installation as postgres_installation
from boreal.engines.versions import (
    chosen_aurora_version,
    chosen_build,
    chosen_major,
    is_version,
    release_of,
)
from boreal.errors import BadUsage
from boreal.local import builds, cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.fleet import ENGINE
from boreal.model import aurora_versions
from boreal.names import (
    ENGINE_TITLES,
    FIRST,
    check_engine,
)
from boreal.operations.reporter import Reporter
from boreal.operations.tested_versions import default_postgres
from boreal.operations.up_options import UpOptions
from boreal.system import libraries
from boreal.system.accounts import Account

_LIBRARIES = ("native", "redo", "append", "innodb", "mysql_shim", "mysql_plugin")


def engine_of(asked: str | None, before: ClusterConfig | None) -> str:
    """The first cluster's engine for `boreal up`. Raises BadUsage if the cluster exists with
    another than is asked for.
    """
    engine = asked or (before.engine if before else POSTGRES)
    check_engine(engine)
    if before and engine != before.engine:
        raise BadUsage(
            f"this is a {ENGINE_TITLES[before.engine]} cluster, and its engine cannot be changed. "
            f"Make another one with `boreal create{cluster.where_option(before.fleet.directory)} "
            f"NAME --engine {engine}`, or choose another --data-dir"
        )
    return engine


def major_of(options: UpOptions, before: ClusterConfig | None) -> int:
    """The first cluster's `ClusterSpec.major` for `boreal up`.

    Raises BadUsage if another is asked for than the existing cluster, or its primary, has.
    """
    fixed = _fixed_by(options, before)
    engine = options.server.engine or (fixed.engine if fixed else None)
    asked = chosen_major(engine, options.server.engine_version)
    if fixed and options.server.engine_version and asked != fixed.major:
        raise BadUsage(
            f"{'this cluster' if before else 'its primary'} runs PostgreSQL "
            f"{majors.numbered(fixed.major).number}. For another major version, "
            f"use `boreal create NAME --engine-version {options.server.engine_version}`, or "
            "`boreal upgrade --allow-major-version-upgrade`"
        )
    if fixed:
        return fixed.major
    if not options.server.engine_version and options.builds.postgres not in {
        None,
        "",
        builds.BUNDLED,
    }:
        return majors.stored(majors.ORIGINAL)  # that option names an installation of it
    return asked


def aurora_version_of(options: UpOptions, engine: str, before: ClusterConfig | None) -> str:
    """The first cluster's version of Aurora MySQL for `boreal up`. Raises BadUsage if it must have
    another than is asked for.
    """
    fixed, asked = _fixed_by(options, before), options.server.engine_version
    if not fixed:
        return chosen_aurora_version(engine, asked)
    if engine == MYSQL and asked and not aurora_versions.satisfies(fixed.aurora_version, asked):
        raise BadUsage(
            f"{'this cluster' if before else 'its primary'} has version "
            f"{fixed.aurora_version or aurora_versions.NEWEST} of Aurora MySQL. For another one, "
            f"use `boreal create NAME --engine mysql --engine-version {asked}`"
        )
    return fixed.aurora_version


def _fixed_by(options: UpOptions, before: ClusterConfig | None) -> ClusterConfig | None:
    """The cluster whose engine version the fleet's first cluster must have: itself if it exists, or
    the primary of a new secondary. None if the version is free to choose.
    """
    if before or not options.regions.secondary_of:
        return before
    return cluster.load(options.regions.secondary_of.absolute())


def locale_of(
    options: UpOptions, engine: str, before: ClusterConfig | None, reporter: Reporter
) -> str:
    """The locale for a new first cluster; empty for the default, or if the cluster exists. Raises
    BadUsage.
    """
    if before or options.regions.secondary_of:
        if options.server.locale:
            reporter.notice("--locale is only for a new, empty cluster; this one keeps its locale")
        return ""
    return locales.of_new_cluster(options.server.locale, engine)


def first_postgres(options: UpOptions, before: ClusterConfig | None) -> str:
    """The installation of PostgreSQL that the first cluster will run."""
    major = majors.numbered(major_of(options, before))
    if before:
        own = "" if options.builds.postgres else _working_build(before)
    else:
        default = build_choices.default_source(options.data_dir / ENGINE, major)
        own = chosen_build(options.server.engine_version) or default
    return own or (postgres_of(options, before) if major is majors.ORIGINAL else major.bundled)


def _working_build(config: ClusterConfig) -> str:
    """The first usable build that a cluster's instances name; else empty. A broken one must not
    keep the control plane down.
    """
    for build in filter(None, (each.build for each in config.compute)):
        with suppress(BadUsage):
            postgres_installation.locate(postgres_installation.home_of(build))
            return build
    return ""


def postgres_of(options: UpOptions, before: ClusterConfig | None) -> str:
    """The PostgreSQL to run: the requested one, else the recorded one. Raises BadUsage if
    unusable.
    """
    if before and not options.builds.postgres:
        return before.fleet.postgres
    if not options.builds.postgres:
        return default_postgres()
    chosen = postgres_installation.resolve(options.builds.postgres)
    if chosen != postgres_installation.BUNDLED:
        version = (
            chosen if is_version(chosen) else postgres_installation.locate(Path(chosen)).version
        )
        if release_of(version)[0] in majors.MAJORS.keys() - {majors.ORIGINAL.number}:
            raise BadUsage(
                f"--postgres names the fleet's PostgreSQL {majors.ORIGINAL.number}, and this is "
                f"{version}. Use --engine-version {release_of(version)[0]}, and name your own "
                f"build in ${build_choices.DEFAULTS_VARIABLE}"
            )
    return chosen


def check_replacement(first: ClusterConfig, postgres: str) -> None:
    """Raise BadUsage unless the installation `postgres` passes a minor upgrade's check for every
    cluster that would get it. A build that no longer runs can be replaced by any.
    """
    engine_dir = first.fleet.engine_dir
    users: dict[str, str] = {}
    for config in (first, *map(cluster.load, cluster.others(first.fleet.directory))):
        if config.engine == POSTGRES and majors.numbered(config.major) is majors.ORIGINAL:
            for source in [each.build for each in config.compute] or [""]:
                users.setdefault(source or first.fleet.postgres, config.name or FIRST)
    for source, name in users.items():
        try:
            former = builds.inspect(POSTGRES, source, engine_dir)
        except BadUsage:
            continue
        target = builds.inspect(POSTGRES, postgres, engine_dir)
        try:
            builds.check(target, former, engine_dir)
        except BadUsage as error:
            raise BadUsage(
                f"--postgres {postgres} cannot replace {source}, which the cluster {name} runs: "
                f"{error.message}. Leave the option out. `boreal engines default` chooses the "
                "build of new clusters, and `boreal import` copies the data into one"
            ) from error


def mysql_of(options: UpOptions, before: ClusterConfig | None) -> str:
    """The MySQL to run: the requested one, else the recorded one. Raises BadUsage if unusable."""
    if before and not options.builds.mysql:
        return before.fleet.mysql
    return mysql_installation.resolve(options.builds.mysql)


def check_prerequisites(engine: str, installation: str, engine_dir: Path) -> None:
    """Download the engine if necessary. Raises BadUsage if the processes would lack anything."""
    for name in _LIBRARIES:
        libraries.path(f"boreal_{name}")
    Account.unprivileged()
    if engine == MYSQL:
        mysql_installation.obtain(installation)
    else:
        major = postgres_installation.obtain(installation, engine_dir).major
        for name in ("shim", "module"):
            libraries.path(f"boreal_{name}_{major.number}")
        locales.environment()
