"""The facts that the system process keeps for stages: their wiring, identity, releases and incidents."""
