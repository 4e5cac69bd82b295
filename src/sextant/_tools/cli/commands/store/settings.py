"""The global options of ``sextant store``: endpoints, credentials and output format.

Help and completion need only this module; the client is imported when a command runs.
"""

import logging
import re
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar

import click
from click.core import ParameterSource

from sextant._shared.foundation import exit_codes
from sextant._tools.cli.commands.store.errors import BAD_ARGUMENTS, CommandError
from sextant._tools.cli.commands.store.printers import FORMS, Output
from sextant._tools.cli.conventions import groups
from sextant._tools.cli.conventions.formats import FormatOption
from sextant._tools.cli.durations import DURATION
from sextant._tools.cli.options import ResourceCommand

if TYPE_CHECKING:
    from sextant._shared.wire.tls import ClientTLS
    from sextant._systems.etcd.etcd_client import EtcdOptions
    from sextant._tools.cli.commands.store.client import Client

type Work = Callable[["Client"], Coroutine[Any, Any, int | None]]


@dataclass(slots=True)
class Settings:
    """The values of the global options."""

    endpoints: str = "127.0.0.1:2379"
    user: str = ""
    password: str | None = None
    cacert: str | None = None
    cert: str | None = None
    key: str | None = None
    insecure_skip_tls_verify: bool = False
    insecure_transport: bool = True
    command_timeout: float = 5.0
    dial_timeout: float = 2.0
    write_out: str = "simple"
    hex: bool = False
    cluster: bool = False
    debug: bool = False
    is_etcdctl: bool = False
    """Whether the command runs as the drop-in replacement for etcdctl."""

    @property
    def output(self) -> Output:
        return Output(self.write_out, self.hex)

    @property
    def targets(self) -> list[str]:
        return [part.strip() for part in self.endpoints.split(",") if part.strip()]

    def options(self) -> EtcdOptions:
        """Return the connection options, prompting once for the password if a user is given without one."""
        from sextant._systems.etcd.etcd_client import Credentials, EtcdOptions

        if self.user and self.password is None:
            self.user, separator, password = self.user.partition(":")
            self.password = password if separator else click.prompt("Password", hide_input=True, err=True)
        timeout = self.command_timeout
        return EtcdOptions(
            dial_seconds=self.dial_timeout,
            # the endpoints share the time, so that a silent one leaves some for the others
            attempt_seconds=min(timeout, max(3.0, timeout / (len(self.targets) or 1))),
            total_seconds=timeout,
            tls=self._tls(),
            credentials=Credentials(self.user, self.password or "") if self.user else None,
        )

    def _tls(self) -> ClientTLS | None:
        from sextant._shared.wire.tls import ClientTLS

        is_wanted = self.cacert or self.cert or self.insecure_skip_tls_verify or not self.insecure_transport
        if not is_wanted and "https://" not in self.endpoints:
            return None
        return ClientTLS(
            ca_file=self.cacert, cert_file=self.cert, key_file=self.key, insecure=self.insecure_skip_tls_verify
        )

    def client(self, *targets: str, options: EtcdOptions | None = None) -> Client:
        from sextant._tools.cli.commands.store.client import Client

        try:
            return Client(targets or self.targets, options or self.options())
        except ValueError as error:
            raise CommandError(str(error), BAD_ARGUMENTS) from None

    def run(self, work: Work) -> int:
        """Run the coroutine function ``work`` with a connected etcd client, and return the exit code."""
        from sextant._cluster.serve import run_loop

        if self.debug:
            logging.basicConfig(level=logging.DEBUG)

        async def connected() -> int:
            async with self.client() as client:
                return await work(client) or exit_codes.OK

        return run_loop(connected())

    def show(self, client: Client, simple: Iterable[str | bytes], **given: Any) -> None:
        """Print the etcd client's last response in the selected format.

        ``simple`` holds the lines for the ``simple`` format.
        """
        self.output.show(client.reply, simple, **given)


_GIVEN_ENDPOINTS = "sextant.store.endpoints"
_SHORT = re.compile(r"^(-[a-z])=")
_File = click.Path(exists=True, dir_okay=False)
_DECLARED: tuple[tuple[tuple[str, ...], dict[str, Any]], ...] = (
    (
        ("--endpoints",),
        {"metavar": "HOST:PORT,...", "help": "The endpoints, or unix:///path.  [default: 127.0.0.1:2379]"},
    ),
    (("--user",), {"metavar": "NAME[:PASSWORD]", "help": "The user name; prompts for a missing password."}),
    (("--password",), {"metavar": "PASSWORD", "help": "The user's password."}),
    (("--cacert",), {"type": _File, "help": "The CA that verifies server certificates."}),
    (("--cert",), {"type": _File, "help": "The client certificate."}),
    (("--key",), {"type": _File, "help": "The certificate's key."}),
    (("--insecure-skip-tls-verify",), {"is_flag": True, "help": "Skip server verification; for tests only."}),
    (("--command-timeout",), {"type": DURATION, "help": "The timeout of ordinary reads and writes.  [default: 5s]"}),
    (("--dial-timeout",), {"type": DURATION, "help": "The timeout of one attempt to connect.  [default: 2s]"}),
    (
        ("-w", "-o", "--write-out"),
        {"type": click.Choice(FORMS), "help": "Form of the output, where the command supports it.  [default: simple]"},
    ),
    (
        ("--hex",),
        {"is_flag": True, "help": "Print key-value pairs (-w simple) or some ids (fields, json) in hexadecimal."},
    ),
    (("--debug",), {"is_flag": True, "help": "Accepted for etcdctl's sake; it logs no more."}),
)
HINT = "Takes the options of 'sextant store' as well: --endpoints, --user, -w json and others."
_SILENT = ("--keepalive-time", "--keepalive-timeout", "--max-request-bytes", "--max-recv-bytes")
"""etcdctl options that are accepted and ignored: keep-alive is always on, and message size is not limited."""


def remember(context: click.Context, option: click.Parameter, value: object) -> None:
    """Record a global option's value; the last occurrence wins."""
    settings = context.ensure_object(Settings)
    if value is not None:
        setattr(settings, str(option.name), value)


class _Endpoints(click.types.StringParamType):
    """Endpoints, which an environment variable separates by commas only: a socket's path may hold spaces."""

    envvar_list_splitter = ","


def _add_endpoints(context: click.Context, option: click.Parameter, values: tuple[str, ...]) -> None:
    """Record ``--endpoints``. Its occurrences add up, before and after the command, and replace the variable's."""
    if context.get_parameter_source("endpoints") is ParameterSource.COMMANDLINE:
        values = context.meta[_GIVEN_ENDPOINTS] = context.meta.get(_GIVEN_ENDPOINTS, ()) + values
    remember(context, option, ",".join(values) if values else None)


def settings_options(*, hidden: bool) -> list[click.Parameter]:
    """Return the global options of ``sextant store``, such as ``--endpoints``.

    The root group shows them in its help and reads their environment variables; every subcommand accepts a ``hidden``
    copy.
    """
    made: list[click.Parameter] = []
    for names, attributes in _DECLARED:
        variables = ["ETCDCTL_" + names[-1][2:].upper().replace("-", "_")]
        given: dict[str, Any] = attributes | {"default": None, "callback": remember}
        if names == ("--endpoints",):
            variables.insert(0, "SEXTANT_STORE_ENDPOINTS")
            given |= {"type": _Endpoints(), "multiple": True, "callback": _add_endpoints}
        kind = click.Option
        if names[-1] == "--write-out":
            kind = FormatOption
            given["unlisted"] = ("--output", "--format")
        envvar = None if hidden else variables
        made.append(kind(names, hidden=hidden, expose_value=False, envvar=envvar, **given))
    transport = "--insecure-transport/--secure-transport"
    variable = None if hidden else "ETCDCTL_INSECURE_TRANSPORT"
    made.append(
        click.Option([transport], default=None, envvar=variable, hidden=True, expose_value=False, callback=remember)
    )
    return made + [click.Option([name], hidden=True, expose_value=False) for name in _SILENT]


class GoCommand(ResourceCommand):
    """A command that also accepts Go-style short options such as ``-w=json``."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        end = args.index("--") if "--" in args else len(args)
        return super().parse_args(ctx, [_SHORT.sub(r"\1", arg) for arg in args[:end]] + args[end:])


class Command(GoCommand):
    """A command that also accepts the global options."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        kwargs.setdefault("epilog", HINT)
        super().__init__(*args, **kwargs)
        self.params += settings_options(hidden=True)


class Group(GoCommand, groups.Group):
    """A group that accepts unambiguous command prefixes, such as ``lease rev`` for ``lease revoke``."""

    command_class = Command
    hides_settings: ClassVar[bool] = True

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params += settings_options(hidden=self.hides_settings)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args and not ctx.resilient_parsing:
            click.echo(ctx.get_help())
            ctx.exit()
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        meant = [name for name in self.list_commands(ctx) if name.startswith(args[0])]
        if len(meant) == 1:
            args = [*meant, *args[1:]]
        try:
            return super().resolve_command(ctx, args)
        except click.UsageError as error:
            raise CommandError(error.format_message()) from None
