"""Lists alerts across nodes, and replicates silences and acknowledgements."""
