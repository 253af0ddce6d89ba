"""The proxy for PostgreSQL. Source: "Frontend/Backend Protocol" in its documentation."""
