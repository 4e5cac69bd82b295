"""Stored metrics, the PromQL engine, and plug-ins for service discovery."""

from sextant._shared.promlib.config.fields import Settings
from sextant._shared.promlib.discovery.target_group import TargetGroup
from sextant._systems.prometheus.database import Answer, Database
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.storage import Queryable, Sample
from sextant._systems.prometheus.promql import (
    Engine,
    Limits,
    Options,
    ParseError,
    ParserOptions,
    QueryError,
    Result,
    parse_selector,
)

__all__ = [
    "Answer",
    "Database",
    "Engine",
    "Limits",
    "MemoryStorage",
    "Options",
    "ParseError",
    "ParserOptions",
    "QueryError",
    "Queryable",
    "Result",
    "Sample",
    "Settings",
    "TargetGroup",
    "parse_selector",
]
