"""The proxy for MySQL. Source: "Client/Server Protocol" in its source documentation."""
