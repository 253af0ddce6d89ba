"""The table of where Aurora differs from a stock server, in ways that Boreal imitates.

The servers' checks, the default parameter groups, the tests and the manual all read it. Every
cluster has these defaults. With the setting boreal.like_aurora=0, it only logs each refusal, once.
"""
