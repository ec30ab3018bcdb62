"""Published ports, their nginx and their certificates. Start with `published_ports.py`."""
