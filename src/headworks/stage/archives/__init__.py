"""Parquet files as targets, in a directory or an S3 bucket."""
