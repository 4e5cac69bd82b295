"""Makes click parse and fail as Compose does: ``--flag=false``, bare messages, and the exit code 1."""

import contextlib
import functools
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.consent import UnansweredError
from sextant._shared.foundation.errors import SextantError
from sextant._tools.cli.compose.parameters import parameters_of
from sextant._tools.cli.output import show
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import refuse_excluded_flags
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.signals import interrupting

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

_BOOLEANS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
_ABSENT_VERBS = ("alpha", "bridge", "publish")
_ALIASES = {"list": "ls"}
_FORM_FIELDS = ("format", "quiet", "only_services", "short")
"""The fields of options that choose the form of a report."""


@contextlib.contextmanager
def _failing_plainly() -> Iterator[None]:
    try:
        yield
    except click.NoSuchOption as error:
        command = error.ctx.command_path if error.ctx else "sextant compose"
        message = f"unknown flag: {error.option_name}\n'{command}' does not support it; --help lists its flags"
    except UnansweredError as error:
        message = error.refusal("agree with 'sextant compose --yes', before the verb")
    except click.UsageError as error:
        message = error.format_message()
    except SextantError as error:
        message = str(error)
    else:
        return
    show(message, err=True)
    raise click.exceptions.Exit(exit_codes.FAILURE)


class ComposeGroup(click.Group):
    """The command itself, with the flags that choose the project."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        with _failing_plainly():
            return super().parse_args(ctx, list(self._without_equals_signs(args)) or ["--help"])

    def _without_equals_signs(self, args: list[str]) -> Iterator[str]:
        """Yield ``args``, with ``-f=FILE`` before the verb as two words. click would keep the sign."""
        options = {name: param for param in self.params if isinstance(param, click.Option) for name in param.opts}
        words, is_value = iter(args), False
        for word in words:
            name, equals, value = word.partition("=")
            is_assignment = equals and not is_value and name in options and not options[name].is_flag
            yield from (name, value) if is_assignment else (word,)
            if not (is_value or word.startswith("-")):
                break
            is_value = not (is_value or is_assignment) and _awaits_value(word, options)
        yield from words

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        return super().get_command(ctx, _ALIASES.get(cmd_name, cmd_name))

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] in _ABSENT_VERBS and not ctx.resilient_parsing:
            raise RefusalError(f"'{ctx.command_path}' does not support the command {args[0]}; --help lists the others")
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        with _failing_plainly():
            return self.invoke_verb(ctx)

    def invoke_verb(self, ctx: click.Context) -> Any:
        return super().invoke(ctx)


class Verb(click.Command):
    """A verb. ``load`` imports its code, which declares its flags. That happens only when those are needed.

    ``details`` follow the summary in the verb's own help. ``examples`` are the words after ``sextant compose``.
    A verb that has Compose's own flag for JSON also gets ``-o json``, which sets the fields in ``json_flags``.
    """

    def __init__(
        self,
        name: str,
        summary: str,
        load: Callable[[], Command[Any]],
        *,
        details: str = "",
        examples: Sequence[str] = (),
        json_flags: Mapping[str, object] | None = None,
    ) -> None:
        lines = "".join(f"\n  sextant compose {example}" for example in examples)
        text = f"{summary}\n\n{details}" if details else summary
        super().__init__(name, help=f"{text}\n\n\b\nExamples:{lines}" if examples else text, short_help=summary)
        self._load = load
        self._json_flags = json_flags
        del self.params

    @functools.cached_property
    def params(self) -> list[click.Parameter]:  # type: ignore[override]
        params = parameters_of(self._load().options)
        if self._json_flags:
            params.append(click.Option(["-o", "--output"], type=click.Choice(["json"]), help="Print JSON."))
        return params

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        takes_command = any(param.name == "command" for param in self.params)  # its flags are not the verb's
        extra["allow_interspersed_args"] = not takes_command
        return super().make_context(info_name, args, parent, **extra)

    def invoke(self, ctx: click.Context) -> int:
        command, settings = self._load(), ctx.find_object(Settings)
        assert settings is not None, "the group has made them"
        values = dict(ctx.params)
        if self._json_flags and values.pop("output"):
            values |= self._json_flags
            self._refuse_other_forms(ctx)
        return run_command(command, settings, command.options(**values))

    def _refuse_other_forms(self, ctx: click.Context) -> None:
        for param in self.params:
            name = str(param.name)
            is_given = ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE
            if name in _FORM_FIELDS and is_given and ctx.params[name] != "json":
                raise RefusalError(f"--output and {max(param.opts, key=len)} are incompatible")

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        assigned: dict[str, bool] = {}
        rest = super().parse_args(ctx, list(self._without_assignments(ctx, args, assigned)))
        ctx.params |= assigned
        return rest

    def _without_assignments(self, ctx: click.Context, args: list[str], assigned: dict[str, bool]) -> Iterator[str]:
        """Yield ``args``, except that switches with a value, as in ``--rm=false``, are moved to ``assigned``."""
        options = {name: param for param in self.params if isinstance(param, click.Option) for name in param.opts}
        words, is_value = iter(args), False
        for word in words:
            name, equals, value = word.partition("=")
            option = None if is_value else options.get(name)
            if option and option.is_flag and equals:
                if value.lower() not in _BOOLEANS:
                    raise RefusalError(f'invalid argument "{value}" for "{name}" flag: it is true or false')
                assigned[str(option.name)] = _BOOLEANS[value.lower()]
                continue
            yield from (name, value) if option and equals else (word,)  # click would keep the sign of -t=0
            if not is_value and (word == "--" or not (word.startswith("-") or ctx.allow_interspersed_args)):
                break
            is_value = not is_value and _awaits_value(word, options)
        yield from words


def run_command[Options: DataclassInstance](command: Command[Options], settings: Settings, options: Options) -> int:
    """Run a command and return its exit code. The signals that end a process interrupt it."""
    refuse_excluded_flags(options)
    try:
        with interrupting():
            return command.run(settings, options) or exit_codes.OK
    except KeyboardInterrupt:
        return exit_codes.INTERRUPTED


def _awaits_value(word: str, options: dict[str, click.Option]) -> bool:
    """Whether the next word is the value of a flag such as ``--user``, or of the last in a group such as ``-Tu``."""
    names = [word] if word.startswith("--") else [f"{word[:1]}{letter}" for letter in word[1:]]
    takes_value = [name in options and not options[name].is_flag for name in names]
    return any(takes_value) and not any(takes_value[:-1])
