"""The two PostgreSQL builds of the fleet."""

from boreal.engines.postgres.installation import BUNDLED_VERSION, from_pypi

OLD = str(from_pypi().home)
NEW = BUNDLED_VERSION
