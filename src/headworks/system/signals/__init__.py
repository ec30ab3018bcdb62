"""The views and notes that operators save on trends, and their writes to devices."""
