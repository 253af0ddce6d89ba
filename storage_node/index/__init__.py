"""The page index: for each page, the WAL records that changed it and its stored images.

Start reading at `page_index.py` and `image_store.py`.
"""
