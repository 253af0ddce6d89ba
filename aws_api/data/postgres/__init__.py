"""The Data API on PostgreSQL. `target` is the entry.

`parameters` finds the named parameters in the SQL, `values` encodes their values and `binding`
joins the two. `columns` and `metadata` describe a result.
"""
