"""`python -m bench.regions`: the lag, the cost and the role changes of a global cluster.

Both regions run on this machine, and their replicators add the round trip.
"""
