"""Goal: a migration of Boreal's own catalog objects hides no user's change from a deployment."""

from compute_node.config import ADMIN
from compute_node.engines.postgres.blue_green import record
from compute_node.engines.postgres.server.catalog import CatalogVersion, stored_version
from tests.support.admin_sessions import admin_sessions
from tests.support.prepared_postgres import prepared_postgres


async def test_only_the_users_change_shows_after_a_migration():
    with prepared_postgres() as postgres, postgres.connect() as session:
        async with admin_sessions(postgres) as server:
            taken = await record.read_fingerprints(server, with_rows=True)
            await record.store_record(server, record.Record(id="bgd-1", fingerprints=taken))
            session.execute(f"comment on role {ADMIN} is '{CatalogVersion(number=1)}'")
            session.execute("create table public.later ()")

            await record.migrate_catalog(server)

            assert await stored_version(server) == CatalogVersion()
            stored = (await record.load_record(server)).fingerprints
            now = await record.read_fingerprints(server, with_rows=True)
    assert [x for x in now if now[x] != stored[x]] == ["the schema in database postgres"]
