"""Reports of DuckDB and Spark."""
