"""What a run records, and the verdicts on it.

Start reading at `history.py`, then `verdicts.py`.
"""
