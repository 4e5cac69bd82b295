"""The result of a check."""

from dataclasses import dataclass

from sextant._cluster.doctor.fixes import Fix


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one host check.

    ``remedy`` says how to fix a failure. A failed optional check does not prevent running containers.
    """

    name: str
    is_well: bool
    value: str
    remedy: str = ""
    is_optional: bool = False
    failure: str = "missing"
    """The word for a failed check."""
    fix: Fix | None = None
    """What ``--fix`` does about a failure. Several findings may share one."""
