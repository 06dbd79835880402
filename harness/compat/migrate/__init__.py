"""Moves from PostgreSQL under writers and kills."""
