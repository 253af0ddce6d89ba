"""The page index: for each page, the WAL records that changed it and its stored images."""
