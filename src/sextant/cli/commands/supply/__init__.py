"""Supply chain commands, which need no node. Most belong to ``sextant image``."""
