"""Sparkplug B. `source.py` listens, and `network.py` follows the nodes.

It gets their messages from `messages.py` and `payloads.py`, which decode, and from `ordering.py`.
"""
