"""The ``kube-apiserver`` drop-in program.

``--help`` does not import the server, since envtest runs it before every start.
"""

import inspect
from collections.abc import Mapping, Sequence
from typing import Any, Literal

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.frontend import Program, Serve
from sextant._shared.foundation.registry import Factory, Stability
from sextant._tools.cli.kubeapiserver.flags import Flags, usage


def kube_apiserver(arguments: Sequence[str], serve: Serve) -> int:
    """A drop-in replacement for kube-apiserver, with its flags and files, on etcd or on Sextant's store.

    A symbolic link named kube-apiserver does the same, so Go's envtest starts it from KUBEBUILDER_ASSETS.

    \b
    Examples:
      ln -s "$(command -v sextant)" "$KUBEBUILDER_ASSETS/kube-apiserver"
    """
    if {"--help", "-h"} & set(arguments):
        click.echo(inspect.cleandoc(kube_apiserver.__doc__ or "").replace("\b\n", "") + "\n\n" + usage())
        return exit_codes.OK
    from sextant import __version__
    from sextant._shared.foundation import logs
    from sextant._shared.foundation.config import ConfigError
    from sextant._shared.wire.limits import raise_open_files
    from sextant._systems.kubernetes.apiserver.health import KUBERNETES_VERSION
    from sextant._tools.cli.kubeapiserver.settings import systems

    flags = Flags(arguments)
    if flags.switch("version"):
        click.echo(f"Kubernetes {KUBERNETES_VERSION}+sextant.{__version__}")
        return exit_codes.OK
    log_format: Literal["text", "json"] = "json" if flags.choice("logging-format", "text", "json") == "json" else "text"
    level = "debug" if flags.parsed("v", int) >= 4 else "info"
    logs.configure(log_format, level)
    try:
        configs = systems(flags)
    except ConfigError as error:
        raise click.ClickException(str(error)) from error
    raise_open_files()
    return serve(configs, log_format=log_format, level=level)


PROGRAM: Factory[Mapping[str, Any], Program] = Factory(
    "program", "kube-apiserver", dict, lambda _config, _requires: kube_apiserver, stability=Stability.BETA
)
