"""An exactly-once batch job: writes an invoice for each order since its last run.

Orders keep arriving, so it writes a marker to the topic and ends when it has processed that.
"""

import uuid

from headworks.unit import topics

marker = f"marker-{uuid.uuid4()}"
topics.write("orders", {"id": marker})
is_done = False
for batch in topics.transactions("orders"):  # requesting a batch commits the previous one
    if is_done:
        break
    for order in batch:
        batch.write("invoices", order.json())
        is_done = is_done or order.json()["id"] == marker
