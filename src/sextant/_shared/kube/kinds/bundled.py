"""The ConfigMap in which control planes record the state of the bundled parts. See docs/format/control-plane.md."""

from typing import Final

NAMESPACE: Final = "kube-system"
CONFIG_MAP: Final = "sextant-bundled"
DISABLED_KEY: Final = "disabled.v1"
"""The parts that are turned off."""
RUNNING_KEY: Final = "running.v1"
"""The systems with custom kinds that ran at the last start."""
KINDS_KEY: Final = "kinds.v1"
"""The systems whose kinds are served, also after they have been turned off."""
