"""`boreal verify`: compares every storage node's pages with PostgreSQL's own."""
