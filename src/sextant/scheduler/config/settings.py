"""What the scheduler component is started with."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from sextant.foundation.registry import Factory
from sextant.scheduler.config.file import KubeSchedulerConfiguration
from sextant.scheduler.podinfo import DEFAULT_NAME


@dataclass(frozen=True, slots=True)
class SchedulerConfig:
    name: str = DEFAULT_NAME
    """The ``schedulerName`` that it serves where ``configuration`` has no profiles."""
    concurrent_binds: int = 64
    seed: int | None = None
    """Makes ties reproducible."""
    configuration: KubeSchedulerConfiguration = field(default_factory=KubeSchedulerConfiguration)
    plugins: Sequence[Factory[Any, Any]] = ()
    """Factories of kind ``scheduler_plugin`` besides the installed ones."""
    leader_elect: bool = False
    """Work only while holding the lease that ``configuration`` names."""
