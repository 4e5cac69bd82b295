"""The ``etcd`` and ``etcdctl`` command lines."""

import inspect
import os
from collections.abc import Mapping, Sequence
from typing import Any, Literal

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.frontend import Program, Serve
from sextant._shared.foundation.registry import Factory, Stability


def etcd(arguments: Sequence[str], serve: Serve) -> int:
    """A drop-in replacement for a single-member etcd, with its flags, ETCD_... variables and configuration file.

    A few flags, such as --client-crl-file, are refused. A symbolic link named etcd runs this command.
    The data of a stopped etcd in --data-dir is imported, and its original files are kept as member.old.

    \b
    Examples:
      sextant run etcd --data-dir /var/lib/etcd --listen-client-urls http://127.0.0.1:2379
      sextant run etcd --config-file /etc/etcd/etcd.yaml
      ln -s "$(command -v sextant)" /usr/local/bin/etcd
    """
    from sextant._shared.foundation import logs
    from sextant._tools.cli import etcd_flags

    if {"--help", "-h"} & set(arguments):
        click.echo(inspect.cleandoc(etcd.__doc__ or "").replace("\b\n", ""))
        # envtest passes this flag only where a line of the help starts with it
        click.echo("\nFor tests:\n  --unsafe-no-fsync  a loss of power may take acknowledged writes")
        return exit_codes.OK
    if "--version" in arguments:
        return etcd_flags.print_version()
    given = etcd_flags.read(arguments, os.environ)
    config = etcd_flags.server_config(given)
    log_format: Literal["text", "json"] = "text" if given.get("log-format") == "console" else "json"
    level = etcd_flags.log_level(given)
    logs.configure(log_format, level)
    return serve(etcd_flags.stage(given, config), log_format=log_format, level=level)


def etcdctl(arguments: Sequence[str], serve: Serve) -> int:
    """A drop-in replacement for etcdctl; the same as sextant store."""
    del serve
    from sextant._tools.cli.commands.store.settings import Settings
    from sextant._tools.cli.main import cli

    settings = Settings(is_etcdctl=True)
    code: Any = cli.main(args=["store", *arguments], prog_name="sextant", standalone_mode=False, obj=settings)
    return code if isinstance(code, int) else exit_codes.OK


def _factory(name: str, program: Program) -> Factory[Mapping[str, Any], Program]:
    return Factory("program", name, dict, lambda _config, _requires: program, stability=Stability.BETA)


ETCD = _factory("etcd", etcd)
ETCDCTL = _factory("etcdctl", etcdctl)
