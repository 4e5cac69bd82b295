"""Settings of the scheduler component."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from sextant._shared.foundation.registry import Factory
from sextant._systems.kubernetes.scheduler.config.file import KubeSchedulerConfiguration
from sextant._systems.kubernetes.scheduler.podinfo import DEFAULT_NAME


@dataclass(frozen=True, slots=True)
class SchedulerConfig:
    name: str = DEFAULT_NAME
    """The ``schedulerName`` to serve if ``configuration`` has no profiles."""
    concurrent_binds: int = 64
    seed: int | None = None
    """Random seed that makes tie-breaking reproducible."""
    configuration: KubeSchedulerConfiguration = field(default_factory=KubeSchedulerConfiguration)
    plugins: Sequence[Factory[Any, Any]] = ()
    """Factories of kind ``scheduler_plugin`` besides the installed ones."""
    leader_elect: bool = False
    """Whether to schedule only while holding the leader lease named in ``configuration``."""
    rejoins_election: bool = False
    """Whether a lost lease stops only the scheduling, until it is won again. Otherwise it ends the process."""
