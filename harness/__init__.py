"""Starts servers, namespaces and faults for the scripts of `bench/` and `compat/`. See README.md."""
