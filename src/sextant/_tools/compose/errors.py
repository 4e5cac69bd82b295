"""How a verb refuses."""

import re

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.reporting import show

NO_FILE = "no configuration file provided: not found"
NO_FILE_TO_RUN = f"{NO_FILE}\n'sextant dev' runs a folder that has manifests, a Dockerfile or sources"


class RefusalError(SextantError):
    """A verb cannot do what it is asked. The text is Compose's, where that has the case."""


class NotBuiltInError(RefusalError):
    """Sextant lacks what is asked for. The ``docker`` link then hands the command to Docker's client."""


class UnknownFieldError(NotBuiltInError):
    """A filter or a template names what Sextant does not know of Compose's containers or volumes."""


class NoContainersError(RefusalError):
    """Containers cannot run a project, although the workloads of ``dev`` can."""

    def __init__(self, cause: str, alternative: str = "") -> None:
        remedy = "'sextant dev' runs it as Kubernetes workloads" + (f". Or {alternative}" if alternative else "")
        super().__init__(f"containers cannot run this project, as {cause}\n{remedy}")


class RunByDevError(RefusalError):
    """A command or flag needs containers, and the project runs as Kubernetes workloads."""

    def __init__(self, subject: str) -> None:
        super().__init__(
            f"'{subject}' needs containers, and this project runs as the Kubernetes workloads of 'sextant dev'\n"
            "ps, logs, port, exec, cp, run, start, restart and down work on those. "
            "'sextant compose up' replaces them with containers, which get their volumes"
        )


class NotRunningError(RefusalError):
    """A service has no running container, or none with an index."""

    def __init__(self, service: str, index: int, *, has_containers: bool = False) -> None:
        hint = f"\n'run --rm {service} COMMAND' needs no running container" if has_containers else ""
        super().__init__(f'service "{service}" is not running{f" container #{index}" if index else hint}')


def failed_start(message: str) -> int:
    """Print why a command did not start, and return the shell's code for that, as Docker does."""
    show(message, err=True)
    if re.search("executable file not found|no such file or directory", message):
        return 127
    is_refused = re.search("permission denied|is a directory|unable to find (user|group)", message)
    return 126 if is_refused else exit_codes.FAILURE
