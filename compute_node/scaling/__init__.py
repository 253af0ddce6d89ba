"""An instance's limits: a provisioned size, or a serverless capacity that follows the load.

Start reading at `controller.py`.
"""
