"""The HTTP connectors: webhooks, pollers and targets."""
