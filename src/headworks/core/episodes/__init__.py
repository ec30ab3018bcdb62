"""Episodes: the `log`, its `recording` from violations and alerts, `history` queries, and the `exchange`."""
