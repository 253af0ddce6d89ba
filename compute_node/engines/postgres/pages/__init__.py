"""The page read path of the agent: reads from storage, prefetch, and eviction.

Start reading at `service.py`.
"""
