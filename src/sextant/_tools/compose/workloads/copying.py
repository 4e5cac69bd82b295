"""Copies files. They travel as a tar stream, which the container's own ``tar`` packs or unpacks as root."""

import asyncio
import io
import os
import posixpath
import sys
import tempfile
from typing import IO

from sextant._shared.foundation.files.temporary import parent_for_large_files
from sextant._shared.kube.client.stdio.channels import ExecError, Stdio, converse
from sextant._tools.compose.archives import last_name, pack, place_in_container, unpack
from sextant._tools.compose.cluster.session import Container, Session
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.requests import Copy
from sextant._tools.compose.workloads.executing import open_exec
from sextant._tools.compose.workloads.stopped import opened

_IS_FOLDER = 'test -d "$1" && echo yes; true'


async def copy_in(session: Session, container: Container, copy: Copy) -> None:
    async with opened(session, container, copy.destination, writes=True) as running:
        await _Copier(session, running, copy).copy_in(copy.source, copy.destination)


async def copy_out(session: Session, container: Container, copy: Copy) -> None:
    async with opened(session, container, copy.source, writes=False) as running:
        await _Copier(session, running, copy).copy_out(copy.source, copy.destination)


class _Copier:
    def __init__(self, session: Session, container: Container, copy: Copy) -> None:
        self._session = session
        self._container = container
        self._copy = copy

    async def _run(self, *command: str, stdin: int | None = None, stdout: IO[bytes] | None = None) -> str:
        """Run a command in the container, and return its output unless that goes to ``stdout``."""
        output = io.BytesIO()
        errors = io.BytesIO()
        request = {"cmd": command, "stdin": stdin is not None, "stdout": True, "stderr": True}
        socket = await open_exec(self._session, self._container, request, {"user": "0:0", "cwd": "/"})
        try:
            code = await converse(socket, Stdio(stdin, stdout or output, errors))
        except ExecError as error:
            raise RefusalError(f"cp needs {command[0]} in the container {self._container.name}: {error}") from error
        if code:
            raise RefusalError(f"{self._container.name}: {errors.getvalue().decode(errors='replace').strip()}")
        return os.fsdecode(output.getvalue()).removesuffix("\n")

    async def copy_in(self, source: str, destination: str) -> None:
        destination = posixpath.join("/", destination)
        if source == "-":
            await self._run("tar", "-xf", "-", "-C", destination, stdin=sys.stdin.fileno())
            return
        is_folder = bool(await self._run("sh", "-c", _IS_FOLDER, "sh", destination))
        folder, name = place_in_container(source, destination, is_folder=is_folder)
        with tempfile.TemporaryFile(dir=parent_for_large_files()) as archive:
            await asyncio.to_thread(pack, self._copy, name, archive)
            await self._run("tar", "-xf", "-", "-C", folder, stdin=archive.fileno())

    async def copy_out(self, source: str, destination: str) -> None:
        path = posixpath.join("/", source)
        if self._copy.follows_link or last_name(source) == ".":
            path = await self._run("readlink", "-f", path)
        folder, name = posixpath.split(posixpath.normpath(path))
        command = ("tar", "-cf", "-", "-C", folder, "--", name or ".")
        if destination == "-":
            await self._run(*command, stdout=sys.stdout.buffer)
            return
        with tempfile.TemporaryFile(dir=parent_for_large_files()) as archive:
            await self._run(*command, stdout=archive)
            archive.seek(0)
            await asyncio.to_thread(unpack, archive, last_name(source), destination)
