"""`python -m bench.fleet`: replacing storage nodes, an absent node, scrubbing, many clusters."""
