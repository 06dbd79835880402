"""Rows that are pinned to a region."""
