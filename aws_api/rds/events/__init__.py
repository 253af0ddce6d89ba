"""RDS events and subscriptions. `derivation` finds them, `collector` sends them."""
