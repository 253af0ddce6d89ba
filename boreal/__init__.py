"""The shared library: types, errors, the quorum protocol, RPC, engines and the client."""

__version__ = "1.0.0"
"""As in pyproject.toml. Reading the package's metadata would slow down every start."""
