"""``sextant completion``: the script with which a shell asks ``cli.completion``."""

import click
from click.shell_completion import get_completion_class

from sextant._shared.foundation import exit_codes


@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish", "powershell"]))
def completion(shell: str) -> int:
    """Print the shell's completion script.

    It completes commands and flags, and the names of kinds, objects, systems, snapshots and Compose's services.

    \b
    Examples:
      source <(sextant completion bash)
      sextant completion fish > ~/.config/fish/completions/sextant.fish
      sextant completion powershell | Out-String | Invoke-Expression
    """
    from sextant._tools.cli.main import cli

    found = get_completion_class(shell)
    if found is None:
        raise click.ClickException(f"there is no completion for {shell}")
    script = found(cli, {}, "sextant", "_SEXTANT_COMPLETE").source()
    if shell == "fish":  # click's script would cut a candidate such as "mesh,registry" at its comma
        script = script.replace('string split ","', 'string split --max 1 ","')
    click.echo(script)
    return exit_codes.OK
