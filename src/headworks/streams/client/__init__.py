"""Clients for Kafka: what `hw topic`, the system process and units written in Python need of one.

Callers use `connect` and get a `KafkaClient`, for the embedded broker and for external clusters:

    connect.py         chooses the implementation for an address
    interface.py       what a client can do
    topics.py          create and change topics as they are declared
    group_offsets.py   lag of groups, and where they would go on
    dead_letters.py    records that could not be processed; `dead_letter_topics.py` writes them
    retry.py        repeated attempts

Our own client serves the embedded broker, so that topics need no further package. External clusters are served by
`streams/kafka/`.

    embedded.py        the implementation, with the requests in the others
    connection.py      one connection: a request, its answer
    embedded_cluster.py         the broker as a cluster of one node
    records.py         write and read records
    transactions.py    write records and offsets that count together
    consumer.py        read as a member of a group
    groups.py          committed offsets
    admin.py           create, change and delete topics

Read next: `interface.py`.
"""
