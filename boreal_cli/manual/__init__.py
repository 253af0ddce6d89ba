"""`boreal docs`: the pages of the manual, their search, and their display."""
