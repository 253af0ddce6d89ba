"""CloudWatch's metric math, search expressions and dynamic labels. Pure."""
