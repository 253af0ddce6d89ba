"""The shared library: types, errors, the quorum protocol, RPC, engines and the client.

It imports no service. Beside its packages, `tasks` has every service's task group and backoff,
`encryption` the cipher and the master key, and `cached_files` the repair of downloaded engines.

PYTEST_DONT_REWRITE keeps pytest from warning a program that imports this before `pytest.main`.
"""

__version__ = "1.0.0"
"""As in pyproject.toml. Reading the package's metadata would slow down every start."""
