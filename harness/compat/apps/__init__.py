"""Applications, their schemas and their plans."""
