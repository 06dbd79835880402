"""Isochrone's benchmarks and checks, and the servers, namespaces and faults that they use. See README.md."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]  # The repository.
