"""The checks of a machine, on any operating system."""

import platform
import sys

from sextant._cluster.doctor.findings import Finding
from sextant._shared.foundation import extras
from sextant._shared.foundation.native import code_form, missing_instructions
from sextant._shared.foundation.platform.processes import which


def check_linux() -> list[Finding]:
    from sextant._cluster.doctor.containers import check_containers
    from sextant._cluster.doctor.registries import check_docker_settings

    system = Finding("linux", True, platform.release())
    return [*_installation(), system, *check_containers(), *check_docker_settings(), *map(_extra, extras.EXTRAS)]


def check_other_system(way_to_linux: str) -> list[Finding]:
    """Check what the commands need that run on macOS and Windows."""
    remedy = f"'sextant up', 'dev' and 'compose' need Linux: run them in {way_to_linux}"
    findings = [*_installation(), Finding("linux", False, platform.system(), remedy, is_optional=True)]
    for name, use in (("kubectl", "-f"), ("helm", "--chart"), ("git", "--gitops")):
        path = which(name) or ""
        findings.append(Finding(name, bool(path), path, f"install it for 'sextant plan {use}'", is_optional=True))
    return findings


def _installation() -> list[Finding]:
    return [
        Finding("python", sys.version_info >= (3, 14), platform.python_version(), "install Python 3.14 or newer"),
        Finding("code", True, code_form()),
        _processor(),
    ]


def _processor() -> Finding:
    lacking = ", ".join(missing_instructions())
    note = f" without {lacking}: stored metrics are larger and slower to read" if lacking else ""
    return Finding("processor", True, platform.machine() + note)


def _extra(name: str) -> Finding:
    return Finding(
        f"extra {name}", extras.is_installed(name), "optional", extras.how_to_install(name), is_optional=True
    )
