"""Delegates kubectl commands that ``sextant`` does not implement to the real kubectl, with the same kubeconfig."""

import os
from collections.abc import Mapping, Sequence
from typing import Any, NoReturn

import click

from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.platform.processes import replace_process, which
from sextant._tools.cli.kubectl.session import kubeconfig_paths
from sextant._tools.cli.options import Connection

_FLAGS = {
    "context": "--context",
    "namespace": "--namespace",
    "server": "--server",
    "user": "--as",
    "request_timeout": "--request-timeout",
}


def run_kubectl(options: Mapping[str, Any], arguments: Sequence[str]) -> NoReturn:
    """Replace this process with kubectl. ``options`` are the global options that stood before the verb."""
    program = _find_kubectl()
    if program is None:
        raise click.ClickException(
            f"'{arguments[0]}' needs kubectl, which is not on the PATH: see https://kubernetes.io/docs/tasks/tools/, "
            f"or {install_hint('kubernetes-client')}"
        )
    flags = [f"{flag}={options[name]}" for name, flag in _FLAGS.items() if options.get(name)]
    flags += [f"--as-group={group}" for group in options.get("groups") or ()]
    paths = kubeconfig_paths(Connection(kubeconfig=options.get("kubeconfig")))
    environment = {**os.environ, "KUBECONFIG": os.pathsep.join(map(str, paths))}
    replace_process([program, *flags, *arguments], environment)


def _find_kubectl() -> str | None:
    """Return the first kubectl on the PATH that is not a symbolic link to ``sextant``."""
    found = (which("kubectl", path=folder) for folder in os.get_exec_path())
    return next((path for path in found if path and not os.path.realpath(path).endswith("/sextant")), None)
