"""The factory of ``health_check``."""

from sextant._systems.collector.component import Stability, extension
from sextant._systems.collector.extensions.health_check.extension import HealthCheck, HealthCheckConfig

FACTORY = extension("health_check", HealthCheckConfig, HealthCheck, Stability.BETA)
