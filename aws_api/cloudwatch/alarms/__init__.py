"""CloudWatch's metric alarms. `evaluation` has the rules, `monitor` applies them."""
