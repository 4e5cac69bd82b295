"""Supply chain commands (build, sign, verify), which work without a node. Most are subcommands of ``sextant image``."""
