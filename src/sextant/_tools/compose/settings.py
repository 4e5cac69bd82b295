"""The flags before the verb, and a command: the record of its own flags, with the function that gets both."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Self

from sextant._tools.compose.flags import Flag

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

Progress = Annotated[
    str | None,
    Flag("--progress", "auto and tty are plain.", choices="auto tty plain json quiet", variable="COMPOSE_PROGRESS"),
]


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The flags that choose the project and the form of the output."""

    data_dir: Path
    files: Annotated[tuple[str, ...], Flag("-f --file", "A Compose file; repeatable.", "FILE")] = ()
    project_name: Annotated[str, Flag("-p --project-name", "The project's name.", "NAME")] = ""
    project_directory: Annotated[
        str, Flag("--project-directory", "Where paths start.  [default: the first file's folder]", "PATH")
    ] = ""
    profiles: Annotated[tuple[str, ...], Flag("--profile", "Enable this profile; repeatable.", "NAME")] = ()
    env_files: Annotated[
        tuple[str, ...], Flag("--env-file", "Read variables from this file, not from .env; repeatable.", "FILE")
    ] = ()
    all_resources: Annotated[
        bool, Flag("--all-resources", "Include the networks and volumes that no service uses.")
    ] = False
    compatibility: Annotated[
        bool, Flag("--compatibility", "Name containers and images with underscores, as Compose 1 did.")
    ] = False
    ansi: Annotated[
        str, Flag("--ansi", "When to use colours.", choices="auto always never", variable="COMPOSE_ANSI")
    ] = "auto"
    verbose: Annotated[bool, Flag("--verbose", "Print the debugging log.")] = False
    no_ansi: Annotated[bool, Flag("--no-ansi", "The same as --ansi never.")] = False
    progress: Progress = None
    allowed_paths: Annotated[
        tuple[Path, ...],
        Flag(
            "--allow-path",
            "Let the project read and mount this path outside it; repeatable.",
            "PATH",
            variable="SEXTANT_ALLOW_PATH",
            shows_variable=True,
        ),
    ] = ()
    approves_all: Annotated[bool, Flag("-y --yes", "Apply objects that need approval without asking.")] = False
    is_strict: Annotated[bool, Flag("--strict", "Let containers write the project's folder only with an approval.")] = (
        False
    )
    any_port: Annotated[bool, Flag("--any-port", "Take a free port for a published one that cannot be had.")] = False
    no_install: Annotated[
        bool, Flag("--no-install", "Do not get missing programs, such as runc and buildah, with apt-get.")
    ] = False

    def quiet_if(self, is_quiet: bool) -> Self:
        return replace(self, progress="quiet") if is_quiet else self


class Command[Options: DataclassInstance]:
    """Joins a record of options to the function that takes it, which returns its exit code or None for 0."""

    def __init__(self, options: type[Options], run: Callable[[Settings, Options], int | None]) -> None:
        self.options = options
        self.run = run
