"""Node identity and communication between the nodes of a cluster.

A node is a home with its own boot and system processes, so it keeps working during a network partition. A home without
an identity is a standalone platform.

    identity.py      the node's name, addresses and key files
    certificates.py  the cluster's certificate authority
    invitation.py    join tokens; `joining.py` redeems them
    calls.py         requests to other nodes over mutual TLS
    nginx.py         the proxy on port 443; `published.py` configures published ports
    topic_link.py    forwards the Kafka protocol between nodes

The server side is in `system/cluster/`.
"""
