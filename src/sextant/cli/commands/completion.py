"""``sextant completion``: the script that lets a shell complete commands and flags."""

import click
from click.shell_completion import get_completion_class

from sextant.foundation import exit_codes


@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> int:
    """Print the shell's completion script.

    \b
    Examples:
      source <(sextant completion bash)
      sextant completion fish > ~/.config/fish/completions/sextant.fish
    """
    from sextant.cli.main import cli

    found = get_completion_class(shell)
    assert found is not None, "click knows the shells that the option allows"
    click.echo(found(cli, {}, "sextant", "_SEXTANT_COMPLETE").source())
    return exit_codes.OK
