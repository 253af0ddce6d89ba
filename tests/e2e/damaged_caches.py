"""Checks that `boreal up` serves after all of a fleet's caches were damaged, for both engines."""

from boreal.names import CACHE_RECORD


def assert_caches_are_rebuilt(cluster, damage):
    cluster.query("create table survivor as select 1 as id")
    cluster.boreal("kill", "--all")
    instances = [cluster.directory / name for name in cluster.config.instance_names]
    for directory in (cluster.config.fleet.engine_dir, *instances):
        for path in directory.rglob("*"):
            # With its record intact, the instance reads the other files in order to reuse them.
            if path.is_file() and not path.is_symlink() and path.name != CACHE_RECORD:
                damage(path)
    cluster.boreal("up")
    assert cluster.query("select id from survivor") == [(1,)]
    cluster.query("drop table survivor")
