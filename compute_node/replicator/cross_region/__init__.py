"""The data path between regions: global clusters and snapshot copies (proto/region_data.proto).

Start reading at `members.py`.
"""
