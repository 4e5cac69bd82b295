"""The program, address, default configuration and command line of the cluster's Alertmanager."""

from pathlib import Path
from typing import Final

from sextant._cluster.layout import Layout
from sextant._cluster.ports import ALERTMANAGER_PORT
from sextant._cluster.settings import LOOPBACK, load_settings
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.programs import ProgramError, find_program

PROGRAMS: Final = ("alertmanager", "prometheus-alertmanager")
"""The program's names in a release and in Debian."""
ADDRESS: Final = f"{LOOPBACK}:{ALERTMANAGER_PORT}"
URL: Final = f"http://{ADDRESS}"
DEFAULT_CONFIGURATION: Final = Path(__file__).with_name("alertmanager.yaml")
LAST_VALID: Final = "alertmanager.valid-v1.yaml"
"""The copy of the last accepted configuration. It is beside the original, so that relative paths mean the same."""
LAST_VALID_TEMPLATES: Final = "run/alertmanager-templates"


def configuration_file(layout: Layout) -> Path:
    return layout.root / "alertmanager.yaml"


def find_alertmanager() -> str:
    """Return the path of the Alertmanager on the PATH.

    Raises:
        ProgramError: there is none.

    """
    if path := next(filter(None, map(find_program, PROGRAMS)), ""):
        return path
    raise ProgramError(
        "Alertmanager is not installed: add --install to 'sextant up' (Debian-like systems, as root), or put the "
        "program alertmanager of a release on the PATH"
    )


def system_command(layout: Layout) -> list[str]:
    """Return the system's command line, after writing the default configuration if there is none.

    With several control planes, the supervisor adds the flags of ``ha.alertmanager_gossip``.
    """
    file, settings = configuration_file(layout), load_settings(layout)
    if presence.is_absent(file):
        write_atomic(file, DEFAULT_CONFIGURATION.read_bytes())
    return [
        *("run", "managed-alertmanager", str(file), "--fall-back", "--"),
        f"--storage.path={layout.root / 'alertmanager'}",
        f"--web.external-url={URL}",
        *([] if settings and settings.ha else ["--cluster.listen-address="]),
    ]
