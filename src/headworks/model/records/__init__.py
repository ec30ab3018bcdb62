"""The schemas, field types and wire format of records. `headworks/records/` applies them."""
