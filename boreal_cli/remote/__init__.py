"""What the verbs need of a fleet that `--control` names: addresses, the password and logs.

Start reading at `password.py`.
"""
