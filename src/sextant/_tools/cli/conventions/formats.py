"""The option ``-o``, and the documents that it prints for programs."""

from collections.abc import Callable
from typing import Any

import click

from sextant._tools.cli.conventions.spellings import RespelledOption

DOCUMENT_FORMATS = ("json", "yaml")


class FormatOption(RespelledOption):
    """The output format. It also takes kubectl's ``-o=json``, Docker's ``--format`` and gh's ``--json``."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        kwargs.setdefault("unlisted", ("--format",))
        super().__init__(*args, **kwargs)

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:
        super().add_to_parser(parser, ctx)
        parser.add_option(obj=self, opts=["--json"], dest=self.name, action="store_const", const="json")

    def type_cast_value(self, ctx: click.Context, value: Any) -> Any:
        return super().type_cast_value(ctx, value.removeprefix("=") if isinstance(value, str) else value)


def output_option[Command: Callable[..., Any]](
    *for_people: str, default: str | None = "text", text: str = "The output format."
) -> Callable[[Command], Command]:
    """Declare ``-o`` with the formats ``for_people``, by default only "text", and those for programs."""
    formats = click.Choice([*(for_people or ["text"]), *DOCUMENT_FORMATS])
    return click.option("-o", "--output", cls=FormatOption, type=formats, default=default, help=text)


def print_document(output: str | None, document: object) -> None:
    """Print plain values, dataclasses or structs as JSON or, if ``output`` says so, as YAML."""
    import msgspec

    encoded = msgspec.json.encode(document)
    if output == "yaml":
        from sextant._shared.foundation.formats import yamlio

        click.echo(yamlio.dump(msgspec.json.decode(encoded)), nl=False)
    else:
        click.echo(msgspec.json.format(encoded))


def print_report(output: str, document: object, text: str) -> None:
    """Print ``document`` if ``output`` is a format for programs, else ``text``."""
    if output in DOCUMENT_FORMATS:
        print_document(output, document)
    else:
        click.echo(text)
