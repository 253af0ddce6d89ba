"""Credentials and cryptography: certificates, encryption at rest, AWS's keys and signatures.

`certificates.py` and `encryption.py` can each be read alone.
"""
