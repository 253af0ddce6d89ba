"""What the clusters' measured usage would cost on Aurora: `prices`, `bill` (pure), `estimate`."""
