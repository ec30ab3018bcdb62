"""Sets up machines: new nodes, the systemd service, nginx on port 443, and configuration drift."""
