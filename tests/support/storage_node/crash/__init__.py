"""A storage node crashed at every sync.

`workload.py` runs a node under `recorder.c`, and `recording.py` reads what that has recorded.
`disk_model.py` says what a power failure leaves at any point of it, and `checks.py` reopens that.
"""
