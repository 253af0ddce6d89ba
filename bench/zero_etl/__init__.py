"""`python -m bench.zero_etl`: the lag, the cost and the first copy of an integration."""
