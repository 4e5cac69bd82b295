"""What the node and the cluster know of the networks of Docker's engine."""

from typing import Final

BRIDGE_PREFIX: Final = "sextant-dk"
BRIDGES: Final = f"{BRIDGE_PREFIX}*"
"""The pattern of their bridges' names in nftables."""
DEFAULT_RANGE: Final = "10.192.0.0/12"
"""Where the first 256 networks get their subnets."""
