"""What only earlier releases' callers of the store need."""

BLOCK_BYTES = 1 << 20
"""A good size for the pieces in which a large input is hashed."""
