"""The shared library: types, errors, the quorum protocol, RPC, engines and the client."""
