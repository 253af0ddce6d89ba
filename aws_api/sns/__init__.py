"""Amazon SNS: standard topics with HTTP and HTTPS subscribers. Start at `service`."""
