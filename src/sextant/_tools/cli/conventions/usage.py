"""The text of a usage error, with advice for flags that users bring from other tools."""

import click

from sextant._tools.cli.conventions.formats import FormatOption

_FORMAT_FLAGS = ("-o", "--output", "--format", "--json")
_OBJECTS = "For objects as JSON, run 'sextant get TYPE NAME -o json'."
_FORMAT_ADVICE = {
    "sextant": "Give -o after the command, as in 'sextant status -o json'.",
    "sextant describe": _OBJECTS,
    "sextant wait": _OBJECTS,
    "sextant delete": _OBJECTS,
    "sextant up": "For the cluster's state as JSON, run 'sextant status -o json' afterwards.",
    "sextant kubeconfig": "It prints only the path, which 'sextant status -o json' has too.",
}
_NO_FORMATS = "This command has no output formats; its exit code says whether it has worked."


def usage_message(error: click.UsageError) -> str:
    path = error.ctx.command_path if error.ctx else "sextant"
    lines = [f"error: {error.format_message()}", _advice(error, path), f"See '{path} --help' for usage."]
    return "\n".join(filter(None, lines))


def _advice(error: click.UsageError, path: str) -> str:
    if not isinstance(error, click.NoSuchOption) or error.ctx is None:
        return ""
    if error.option_name in _FORMAT_FLAGS:
        is_group = isinstance(error.ctx.command, click.Group)
        return _FORMAT_ADVICE.get(path, "Give -o after the subcommand." if is_group else _NO_FORMATS)
    has_formats = any(isinstance(option, FormatOption) for option in error.ctx.command.params)
    if has_formats and error.option_name in ("-q", "--quiet", "--jq", "--template"):
        return "For single fields, give -o json and pipe the output to jq."
    return ""
