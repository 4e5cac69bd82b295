"""Options and helpers shared by the commands that access a registry."""

import functools
import os
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.files.temporary import parent_for_large_files

if TYPE_CHECKING:
    from sextant._shared.images.content import ContentStore

FILE = click.Path(path_type=Path, exists=True, dir_okay=False)
NEW_FILE = click.Path(path_type=Path, dir_okay=False, writable=True)


def _build_args(_context: click.Context, _option: click.Parameter, words: tuple[str, ...]) -> dict[str, str]:
    """Parse ``--build-arg`` values.

    As in ``docker build``, a bare name takes its value from the environment, and is skipped if it is unset there.
    """
    pairs = (word.partition("=") for word in words)
    return {
        name: value if equals else os.environ[name] for name, equals, value in pairs if equals or name in os.environ
    }


build_arg_option = click.option(
    "--build-arg",
    "build_args",
    multiple=True,
    callback=_build_args,
    metavar="NAME=VALUE",
    help="Set an ARG of the Dockerfile; repeatable.",
)


def with_access(command: Callable[..., Awaitable[None]]) -> Callable[..., int]:
    """Decorate an async command with the registry options, and pass it ``access``.

    That holds those options and the user's ``docker login`` credentials.
    """

    @click.option(
        "--insecure-registry",
        multiple=True,
        metavar="HOST",
        envvar="SEXTANT_INSECURE_REGISTRY",
        help="Allow plain HTTP or an unverified certificate for this registry, as for loopback ones.",
    )
    @click.option(
        "--hosts-dir",
        type=click.Path(path_type=Path, exists=True, file_okay=False),
        help="A directory of mirrors and certificates, like containerd's certs.d.",
    )
    @functools.wraps(command)
    def run(insecure_registry: tuple[str, ...], hosts_dir: Path | None, **options: Any) -> int:
        import asyncio

        from sextant._shared.images.remote.access import HOSTS_DIRECTORIES, user_access

        async def main() -> None:
            directories = [hosts_dir] if hosts_dir else HOSTS_DIRECTORIES
            await command(access=user_access(insecure_registry, directories), **options)

        asyncio.run(main())
        return exit_codes.OK

    return run


@contextmanager
def scratch_content() -> Iterator[ContentStore]:
    from sextant._shared.images.content import ContentStore

    with tempfile.TemporaryDirectory(prefix="sextant-image-", dir=parent_for_large_files()) as directory:
        yield ContentStore(Path(directory))
