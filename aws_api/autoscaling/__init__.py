"""Application Auto Scaling of a DB cluster's readers: `service` has the calls, `scaler` acts.

Start reading at `decision.py`.
"""
