"""Sparkplug B: `messages.py` and `payloads.py` decode, `network.py` follows the nodes, and `source.py` listens."""
