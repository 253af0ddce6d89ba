"""The sources of integrations: one package for each engine.

Start reading at `postgres/source.py`.
"""
