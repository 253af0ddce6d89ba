"""An instance's limits: a provisioned size, or a serverless capacity that follows the load."""
