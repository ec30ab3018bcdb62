"""Apache Kafka as the `kafka` recipe runs it.

admin.py         the administrator's client
quorum.py        the KRaft requests that only this package needs
membership.py    adds and removes members
metadata_log.py  reads and amends the metadata of a stopped member
accounts.py      updates accounts and ACLs
segments.py      converts embedded partitions to Kafka's segment files
migration.py     copies and verifies topics and consumer groups
"""
