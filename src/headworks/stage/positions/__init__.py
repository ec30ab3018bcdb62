"""Decides which of the positions stored in a target belong to a stage.

A slot holds positions under a key; its claim identifies their writer and source (`connector_api/claims.py`).

    writer.py           the identity of the running stage
    choice.py           continue a slot, fork it, start a new one, or ask the user (pure)
    claimed_target.py   carries out that choice whenever a target is opened
    table_slots.py      slots in a database; `topic_slots.py` has those in a topic

Claims are stored beside the positions, whose format is the same as in versions without claims.
"""
