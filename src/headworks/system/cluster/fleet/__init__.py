"""The check-ins of nodes, and the clock and version differences that they reveal."""
