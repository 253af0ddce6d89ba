"""Operations on a fleet and its clusters, for the `boreal` command and `boreal.testing`.

Nothing here uses the terminal: progress goes to a `Reporter`.

Start reading at `lifecycle.py`.
"""
