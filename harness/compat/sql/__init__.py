"""SQL, compared with a live PostgreSQL."""
