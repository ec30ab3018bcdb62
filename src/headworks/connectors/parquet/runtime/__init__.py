"""The part of the Parquet connector that runs in a stage."""

import headworks.stage.archives  # noqa: F401 - selects the memory pool before pyarrow is imported
