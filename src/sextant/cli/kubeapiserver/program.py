"""The ``kube-apiserver`` drop-in program.

``--help`` does not import the server, since envtest runs it before every start.
"""

import inspect
from collections.abc import Mapping, Sequence
from typing import Any, Literal

import click

from sextant.cli.kubeapiserver.flags import Flags, usage
from sextant.foundation import exit_codes
from sextant.foundation.frontend import Program, Serve
from sextant.foundation.registry import Factory, Stability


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
    from sextant.apiserver.health import KUBERNETES_VERSION
    from sextant.cli.kubeapiserver.settings import systems
    from sextant.foundation import logs
    from sextant.foundation.config import ConfigError
    from sextant.wire.limits import raise_open_files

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
