"""Logical replication while nodes are killed."""
