"""The part of the Parquet connector that runs in a stage."""

import headworks.history  # noqa: F401 - selects the memory pool before pyarrow is imported
