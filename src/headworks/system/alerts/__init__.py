"""What operators do with alerts: listing them across nodes, and sharing silences and acknowledgements."""
