"""A node's access to the topics of the cluster. Start with `cluster_topics.py`."""
