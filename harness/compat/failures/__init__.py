"""Errors and stalls while a link, a disk or a node is faulty."""
