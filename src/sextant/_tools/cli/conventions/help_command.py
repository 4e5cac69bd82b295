"""``sextant help``: show a command's help."""

from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


def complete_command(context: click.Context, _: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Return the commands that may follow the words which ``help`` has so far."""
    assert context.parent is not None, "it is a subcommand"
    parent, words = context.parent, list(context.params.get("words") or ())
    while words and isinstance(parent.command, click.Group):
        name, command, words = parent.command.resolve_command(parent, words)
        if command is None:
            return []
        parent = click.Context(command, parent, name, resilient_parsing=True)
    return parent.command.shell_complete(parent, incomplete) if isinstance(parent.command, click.Group) else []


@click.command("help")
@click.argument("words", nargs=-1, metavar="[COMMAND]...", shell_complete=complete_command)
@click.pass_context
def help_command(context: click.Context, words: tuple[str, ...]) -> Any:
    """Show a command's description, examples and options, as its --help does.

    \b
    Examples:
      sextant help
      sextant help snapshot restore
    """
    if any(word.startswith("-") for word in words):
        raise click.UsageError("name only a command, without its flags")
    assert context.parent is not None, "it is a subcommand"
    return _show_help(context.parent, list(words))


def _show_help(parent: click.Context, words: list[str]) -> Any:
    """Follow ``words`` down the groups. Only a command's own names reach it, so nothing is run by mistake."""
    if not words or not isinstance(parent.command, click.Group):
        click.echo(parent.get_help())
        return None
    name, command, rest = parent.command.resolve_command(parent, [*words, "--help"])
    assert command is not None, "an unknown command is refused"
    if not command.add_help_option:  # a drop-in program, which has its own help
        return command.invoke(command.make_context(name, rest, parent))
    return _show_help(click.Context(command, parent, name, **command.context_settings), rest[:-1])
