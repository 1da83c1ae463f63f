"""The parts of `ordeal.py`. Start with `rounds.py`, which uses the others."""
