"""`python -m bench.serverless`: how capacity follows load, and the time to resume from a pause."""
