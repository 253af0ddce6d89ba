"""`boreal verify`: are storage's pages PostgreSQL's own, on every node?"""
