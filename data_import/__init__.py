"""Moves an existing database into a new cluster, for `boreal import`.

`source` is the interface of a kind of source, and each subpackage is one kind. `run` takes a source
through the stages of `boreal.model.import_record`.
"""
