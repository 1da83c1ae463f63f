"""Further scripts of consul_api.py, each for a new cluster.

A module has `PARTS`, functions that take a `Script`, and `DIFFERENCES`, which apply before those of consul_api.py.
"""
