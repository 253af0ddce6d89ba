"""A target that writes Iceberg tables to a directory or to S3.

Changes are staged in a private DuckDB file, and exported at each interval. A table's files are
sorted by its primary key. A commit rewrites the files whose range has a changed key, and merges
small neighbours into them. Writing the metadata file is the commit, so a crash at any point leaves
a whole snapshot. The next commit deletes what the crash left.

Start reading at `target.py`.
"""
