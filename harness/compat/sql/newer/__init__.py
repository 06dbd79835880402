"""Random statements of what PostgreSQL 16 to 18 added."""
