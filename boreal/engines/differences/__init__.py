"""The table of where Aurora differs from a stock server, in ways that Boreal imitates.

The servers' checks, the default parameter groups, the tests and the manual all read it. A cluster
that was created with the switch has these refusals and defaults. Any other accepts what Aurora
would refuse, and logs that once for each rule.
"""
