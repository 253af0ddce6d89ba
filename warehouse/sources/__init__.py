"""The sources of integrations: one package for each engine."""
