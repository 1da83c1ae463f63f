"""Clusters whose machines can lose power, move and be cut off."""
