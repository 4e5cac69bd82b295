"""The commands of the supply chain, which need no node. ``sextant image`` has most of them."""
