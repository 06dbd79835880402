"""Random statements of single features."""
