"""The global kubectl-style options of resource commands. They are accepted before or after the subcommand."""

import functools
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click


@dataclass(frozen=True, slots=True)
class Connection:
    """The connection flags: server, credentials and namespace. Empty values default to the kubeconfig."""

    kubeconfig: Path | None = None
    context: str = ""
    namespace: str = ""
    server: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()
    request_timeout: str = ""


def _declarations(*, hidden: bool, has_namespace: bool = True) -> list[Callable[[Any], Any]]:
    option = functools.partial(click.option, hidden=hidden)
    path = click.Path(path_type=Path, dir_okay=False)
    namespace = [option("-n", "--namespace", default="", help="The namespace of the request.")] if has_namespace else []
    return [
        option("--kubeconfig", type=path, help="The kubeconfig to read."),
        option("--context", default="", help="The kubeconfig's context to use."),
        *namespace,
        option("-s", "--server", default="", metavar="URL", help="The API server's address, overriding the context's."),
        option("--as", "user", default="", metavar="USER", help="Impersonate this user."),
        option("--as-group", "groups", multiple=True, metavar="GROUP", help="With --as: the group too; repeatable."),
        option("--request-timeout", default="", metavar="TIME", help="How long to wait for an answer (5s, 1m)."),
        option("-v", "--verbose", count=True, expose_value=False, help="Show the traceback of an unexpected error."),
    ]


class ResourceCommand(click.Command):
    """A command whose flags may be written in Go's style: ``--wait=false``, ``--watch=true``, ``-o=json``."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        flags = {
            name: option
            for option in self.params
            if isinstance(option, click.Option) and option.is_flag
            for name in option.opts
        }
        end = args.index("--") if "--" in args else len(args)
        short = {f"{name}=" for option in self.params for name in option.opts if len(name) == 2 and name not in flags}
        spelled = [
            word for arg in args[:end] for word in (arg.split("=", 1) if arg[:3] in short else _spelled(arg, flags))
        ]
        return super().parse_args(ctx, spelled + args[end:])


def _spelled(arg: str, flags: dict[str, click.Option]) -> list[str]:
    name, separator, value = arg.partition("=")
    if not separator or name not in flags or value.lower() not in {"true", "false"}:
        return [arg]
    if value.lower() == "true":
        return [name]
    return flags[name].secondary_opts[:1]


NAMES = ("kubeconfig", "context", "namespace", "server", "user", "groups", "request_timeout")


def global_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the connection options, such as ``--kubeconfig``, to the root command, from which subcommands read them."""
    for declare in reversed(_declarations(hidden=False)):
        command = declare(command)
    return command


def connection_options(command: Callable[..., Any], *, has_namespace: bool = True) -> Callable[..., Any]:
    """Add the connection options to a subcommand and pass them as ``connection``.

    They override those given before the subcommand. Without ``has_namespace``, it declares ``-n`` itself.
    """

    @functools.wraps(command)
    def wrapped(*args: Any, **kwargs: Any) -> Any:
        before = click.get_current_context().find_root().params
        chosen = {name: kwargs.pop(name, None) or before.get(name) for name in NAMES}
        given = {name: value for name, value in chosen.items() if value}
        return command(*args, connection=Connection(**given), **kwargs)

    decorated: Callable[..., Any] = wrapped
    for declare in reversed(_declarations(hidden=True, has_namespace=has_namespace)):
        decorated = declare(decorated)
    return decorated
