"""Checks of the container runtime's plug-ins."""

from sextant._tools.testkit.runtime_conformance import (
    Candidate,
    check_content,
    check_differ,
    check_runtime,
    check_snapshotter,
    check_verifier,
)

__all__ = ["Candidate", "check_content", "check_differ", "check_runtime", "check_snapshotter", "check_verifier"]
