"""The RDS Data API: SQL over HTTPS, for programs that keep no connection.

`api.DataApi` handles a request. `pool` provides a session, `transactions` holds one per open
transaction and `deadline` enforces the statement timeout. `results` builds the response. The
packages `postgres` and `mysql` implement `interface`.
"""
