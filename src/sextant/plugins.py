"""What every plug-in is made of: factories, components, their lifecycle, and clocks."""

from sextant._shared.foundation.clock import (
    Clock,
    SkippingClock,
    SystemClock,
    Timer,
    VirtualClock,
    call_later,
    polling,
    real_time,
    timeout,
)
from sextant._shared.foundation.component import Component, Host, Status
from sextant._shared.foundation.lifecycle import (
    STOP_SECONDS,
    Lifecycle,
    LifecycleError,
    StandaloneHost,
    StopTimeoutError,
    running,
    start_order,
)
from sextant._shared.foundation.registry import ENTRY_POINT_GROUP, Deps, Factory, Registry, RegistryError, Stability

__all__ = [
    "ENTRY_POINT_GROUP",
    "STOP_SECONDS",
    "Clock",
    "Component",
    "Deps",
    "Factory",
    "Host",
    "Lifecycle",
    "LifecycleError",
    "Registry",
    "RegistryError",
    "SkippingClock",
    "Stability",
    "StandaloneHost",
    "Status",
    "StopTimeoutError",
    "SystemClock",
    "Timer",
    "VirtualClock",
    "call_later",
    "polling",
    "real_time",
    "running",
    "start_order",
    "timeout",
]
