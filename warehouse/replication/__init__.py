"""Replication from sources to targets, which it knows only by `warehouse.interfaces`.

supervisor     watches the catalog; an `integration` for each of its IntegrationSpecs
integration    a `stream` for each source database; its `record` outlives the catalog's entry
stream         the tasks that receive (`inbox`), apply (`applier`) and copy (`copier`)
applier        the state of a stream, changed one target transaction (`edit`) at a time
tables         the state machine of a table; pure
"""
