"""What the AWS API asks of an agent: one gRPC service in each module.

The agent has no configuration for these, and works for them only while a call is open.

Start reading at `services.py`.
"""
