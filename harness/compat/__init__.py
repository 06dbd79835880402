"""Checks against other programs. See compat/README.md."""
