"""Redis and Valkey: streams as sources and targets, and polled keys."""
