"""The entries of the cluster store, and the values that nodes exchange. `core/cluster/` decides on them."""
