"""Server side of AWS's wire protocols: request parsing, responses, errors and signatures.

Driven by the service models that botocore ships; it knows nothing of databases.
`server.application` assembles the parts and `connections.Runner` runs them.

Only what the served models use is implemented: there are no flattened lists, and no members in
paths or headers. The round-trip tests fail for a model that needs more.
"""
