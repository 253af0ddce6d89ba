"""The RDS Data API: SQL over HTTPS, for programs that keep no connection.

`api.DataApi` handles a request. `parameters` finds the named parameters in the SQL, `values`
decodes their values and `binding` joins the two. `pool` provides a `session`, `transactions` holds
one per open transaction and `deadline` enforces the statement timeout. `columns`, `results` and
`metadata` build the response.
"""
