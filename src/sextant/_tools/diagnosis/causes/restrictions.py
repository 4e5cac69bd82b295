"""A program is refused something that a writable bind mount takes away until the user approves it."""

from collections.abc import Iterator

from sextant._shared.kube.kinds.docker_annotations import UNRESTRICTED_FOLDERS, annotation
from sextant._tools.diagnosis.apps import App
from sextant._tools.diagnosis.findings import Finding
from sextant._tools.diagnosis.rules.failures import Failure, log_lines

_REFUSALS = {
    "the capability SETFCAP": r"CAP_SETFCAP|(unable|failed) to set capabilities|security\.capability.*not permitted",
    "the capability MKNOD": r"\bmknod\b.*not permitted",
    "the set-user-ID bit": r"\bl?chmod\b.*(\b0?[46][0-7]{3}\b|\+s\b|/s?bin/).*not permitted",
}
_LAST_LINES = 10


def lacking_approval(app: App, failure: Failure) -> Iterator[Finding]:
    """Explain a failure by a privilege that a service has lost through an unapproved writable bind mount.

    The last lines of the log are searched too, as a script usually ends with a message of its own.
    """
    writable = [mount for mount in app.mounts if mount.host_path and not mount.is_read_only]
    if not (app.is_compose and writable) or annotation(app.container.pod, UNRESTRICTED_FOLDERS):
        return
    for message in (failure, *(Failure(app, line, "") for line in log_lines(app)[-_LAST_LINES:])):
        for lacking, pattern in _REFUSALS.items():
            if message.says(pattern):
                cause = (
                    f"it needs {lacking}, which a service loses by a writable bind mount such as {writable[0].source}"
                )
                yield message.finding(cause, _step(app))


def _step(app: App) -> str:
    command = f"sextant compose --yes up --force-recreate {app}" if app.state else "start it with --yes"
    return (
        f"Use a named volume or :ro in {app.file}. Or, if you trust the image with this machine, "
        f"list SETFCAP in its cap_add and approve that: {command}"
    )
