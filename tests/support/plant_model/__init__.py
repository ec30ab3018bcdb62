"""A simulated plant that knows the truth (`plant.py`), and the outlets that are compared with it."""
