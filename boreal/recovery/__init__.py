"""The one judge of an application's recovery, for the lab and for `boreal.testing`.

`sampler` collects the `evidence`. `judge` decides, with `commit_counts` and `session_state`.
"""
