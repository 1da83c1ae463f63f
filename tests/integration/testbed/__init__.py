"""Clusters whose machines can lose power, move and be cut off, for `ordeal.py` and `absent_machines.py`."""
