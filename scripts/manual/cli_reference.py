"""The page of all commands and flags, made from their help texts.

An option that several commands take with the same text is described once: under the group that holds them all, or
else at the top of the page. One that only two take is described under the first. The flags of the commands that are
kubectl's, Compose's or etcdctl's are only named.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import click

from sextant._tools.cli.main import EPILOG, GROUPS, cli

HEAD = """# The command line

<!-- Made by scripts/manual/generate_docs.py from the commands themselves; `make docs` regenerates it. -->

```sh
sextant help               # the commands
sextant help compose up    # a command's description, examples and options
```

The resource commands that kubectl has too are modelled on it, with fewer flags; `apply` is always server-side, and
`explain` is about scheduling. Results go to standard output; progress, warnings and errors go to standard error.
For the commands of kubectl, Docker Compose and etcdctl, this page only names the flags; `--help` describes them.
The [conventions and JSON forms](command-conventions.md) and the [exit codes](exit-codes.md) have their own pages.
"""
_SHARED_TITLE = "Shared options"
_LEAST_USERS = 3
"""How many commands must take an option for it to count as shared."""
_LEAST_WORDS = 6
"""A shorter text is repeated, since a link to it would be no shorter."""
_PLACEHOLDER = "Sets the configuration field "
_BORROWED_GROUPS = ("sextant compose ", "sextant store ")
_OWN_COMMANDS = {"sextant store history", "sextant store migrate"}
_KUBECTL_VERBS = ("get", "describe", "apply", "delete", "logs", "exec", "port-forward", "wait", "api-resources")


class _Option(NamedTuple):
    name: str
    flags: str
    meaning: str


_Shared = Mapping[_Option, click.Context]
"""The group under which each shared option is described."""


def command_line() -> str:
    root = click.Context(cli, info_name="sextant")
    sections = {title: list(_commands(root, names)) for title, names in GROUPS.items()}
    shared = _shared_options([one for contexts in sections.values() for one in contexts if not _is_borrowed(one)])
    parts = [HEAD, "## Options of every resource command\n", EPILOG + "\n", _list(_options(root))]
    parts += [f"## {_SHARED_TITLE}\n", "A command that takes one of these names it after its own options.\n"]
    parts.append(_list(_described_under(root, shared)))
    described: dict[_Option, click.Context] = {}
    for title, contexts in sections.items():
        parts.append(f"## {title}\n")
        for context in contexts:
            parts += _section(context, shared, described)
    return "\n".join(part for part in parts if part)


def _commands(parent: click.Context, names: Iterable[str]) -> Iterator[click.Context]:
    """Yield the named commands of a group, each followed by its subcommands."""
    assert isinstance(parent.command, click.Group)
    for name in names:
        command = parent.command.get_command(parent, name)
        assert command is not None, f"{name} is listed"
        if command.hidden or name in getattr(parent.command, "unlisted", ()):
            continue
        context = click.Context(command, info_name=name, parent=parent)
        yield context
        if isinstance(command, click.Group):
            yield from _commands(context, command.list_commands(context))


def _is_borrowed(context: click.Context) -> bool:
    """Return whether a command is one of kubectl's, Compose's or etcdctl's."""
    path = context.command_path
    is_in_group = path.startswith(_BORROWED_GROUPS) and path not in _OWN_COMMANDS
    return is_in_group or path.removeprefix("sextant ") in _KUBECTL_VERBS


def _shared_options(contexts: Sequence[click.Context]) -> _Shared:
    users = defaultdict(list)
    for context in contexts:
        for option in _options(context):
            users[option].append(context)
    shared: dict[_Option, click.Context] = {}
    for option in sorted(users, key=lambda option: -len(users[option])):
        group = _common_group(users[option])
        has_namesake = any(other.name == option.name for other in _described_under(group, shared))
        if len(users[option]) >= _LEAST_USERS and not has_namesake:
            shared[option] = group
    return shared


def _common_group(contexts: Sequence[click.Context]) -> click.Context:
    group = contexts[0]
    while group.parent and not all(one.command_path.startswith(f"{group.command_path} ") for one in contexts):
        group = group.parent
    return group


def _described_under(group: click.Context, shared: _Shared) -> list[_Option]:
    return sorted(option for option, owner in shared.items() if owner is group)


def _section(context: click.Context, shared: _Shared, described: dict[_Option, click.Context]) -> Iterator[str]:
    """Yield a command's section. ``described`` has the command under which each option first appears, and grows."""
    description = (context.command.help or "").partition("\b\n")[0]
    options = _options(context)
    yield f"### {context.command_path}\n"
    yield " ".join([*description.split(), *_arguments(context)]) + "\n"
    if _is_borrowed(context):
        yield _names("Flags", options)
        return
    yield _example_block(context)
    own, repeated = [], defaultdict(list)
    for option in options:
        if option in shared:
            continue
        if described.setdefault(option, context) is context or len(option.meaning.split()) < _LEAST_WORDS:
            own.append(option)
        else:
            repeated[described[option]].append(option)
    yield _list(own)
    for first, same in repeated.items():
        yield _names(f"As for [`{first.command_path}`](#{_anchor(first)})", same)
    yield _links([option for option in options if option in shared], shared)
    if of_subcommands := _described_under(context, shared):
        yield "Several subcommands take these:\n"
        yield _list(of_subcommands)


def _arguments(context: click.Context) -> list[str]:
    pieces = context.command.collect_usage_pieces(context)
    arguments = " ".join(piece for piece in pieces if piece not in {"[OPTIONS]", "COMMAND [ARGS]...", "[ARGUMENTS]..."})
    return [f"Arguments: `{arguments}`"] if arguments else []


def _example_block(context: click.Context) -> str:
    """Return a command's examples, without bare names of commands and those that its group shows."""
    group = context.parent
    needless = {context.command_path, *(_examples(group) if group and group.parent else [])}
    if isinstance(context.command, click.Group):
        needless |= {f"{context.command_path} {name}" for name in context.command.list_commands(context)}
    lines = [line for line in _examples(context) if line not in needless]
    return "\n".join(["```text", *lines, "```\n"]) if lines else ""


def _examples(context: click.Context) -> list[str]:
    lines = [line.strip() for line in (context.command.help or "").partition("\b\n")[2].splitlines()]
    return [line for line in lines if line not in {"", "Example:", "Examples:"}]


def _options(context: click.Context) -> list[_Option]:
    options = []
    for option in context.command.get_params(context):
        record = option.get_help_record(context)
        if isinstance(option, click.Option) and record is not None and "--help" not in option.opts:
            flags, meaning = (" ".join(part.split()) for part in record)
            meaning = meaning.replace("] [", "; ")  # two brackets in a row would be a Markdown link
            meaning = meaning.removesuffix(" [x>=0]")  # a count or a time is never negative
            name = next((flag for flag in option.opts if flag.startswith("--")), option.opts[0])
            options.append(_Option(name, flags.replace("INTEGER RANGE", "INTEGER"), meaning))
    return options


def _list(options: Sequence[_Option]) -> str:
    return "".join(
        f"- `{option.flags}`\n"
        if option.meaning.startswith(_PLACEHOLDER)
        else f"- `{option.flags}`: {option.meaning}\n"
        for option in options
    )


def _names(label: str, options: Sequence[_Option]) -> str:
    names = [f"`{option.name}`" for option in options]
    return f"{label}: {', '.join(names)}.\n" if names else ""


def _links(options: Sequence[_Option], shared: _Shared) -> str:
    links = [f"[`{option.name}`](#{_anchor(shared[option])})" for option in options]
    return f"{_SHARED_TITLE}: {', '.join(links)}.\n" if links else ""


def _anchor(group: click.Context) -> str:
    title = group.command_path if group.parent else _SHARED_TITLE
    return title.lower().replace(" ", "-")
