"""The flags of the last ``sextant pipeline init``, which are the defaults of the next.

They name namespaces, images and servers, and whoever can push can change their file. So they count only with an
approval, which ``init`` records for the content that it writes itself.
"""

import os
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Literal

import msgspec

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.secrets import URL_LOGIN
from sextant._shared.images.building.steps import Progress
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.trust.approval import Approver, Trust
from sextant._tools.project.trust.review import Concern

FLAGS_FILE = ".tekton/init.flags"
"""With another suffix, ``apply -f .tekton`` would take it for a manifest."""
SAVED = frozenset(
    {
        *("namespace", "name", "url", "branch", "trigger", "commit-status", "interval", "staging", "registry"),
        *("dependency-proxy", "tools-image", "dockerfile", "package", "command", "port", "require-tests"),
    }
)


class _Content(msgspec.Struct, forbid_unknown_fields=True):
    version: Literal[1]
    flags: dict[str, str]


class SavedFlags:
    """The file of the project in ``directory``. Flags go by their long names, without the dashes in front."""

    def __init__(self, directory: Path, trust: Trust, data_dir: Path | None, say: Progress) -> None:
        self._file = directory / FLAGS_FILE
        self._boundary = Boundary.of(directory, trust.allowed_paths)
        writable = data_dir if data_dir and os.access(data_dir, os.W_OK) else None
        self._approver = Approver(trust, directory, "pipeline", writable, say)
        self._say = say

    async def load(self, given: Collection[str], *, is_required: bool) -> dict[str, str] | None:
        """Return the saved flags that are not ``given`` anew.

        If they lack an approval, raise; or return None if they are not required and nobody could be asked.
        """
        saved = self._read()
        missing = {name: value for name, value in saved.items() if name not in given}
        try:
            if missing:
                await self._approver.decide([_concern(saved)])
        except DevError:
            if is_required or self._approver.trust.confirm:
                raise
            self._say(f"warning: {FLAGS_FILE} is not used, for lack of an approval: add --yes")
            return None
        return missing

    def note_dropped(self, given: Collection[str]) -> None:
        if dropped := {name: value for name, value in self._read().items() if name not in given}:
            self._say(f"note: --force without --reuse-flags drops {_command_line(dropped)}")

    def _read(self) -> dict[str, str]:
        if not presence.exists(self._file):
            return {}
        self._boundary.check(self._file, "the file")
        try:
            saved = msgspec.json.decode(self._file.read_text("utf-8-sig"), type=_Content).flags
        except (msgspec.DecodeError, UnicodeError) as problem:
            raise DevError(f"{self._file}: {problem}: correct or delete the file") from problem
        if unknown := sorted(saved.keys() - SAVED):
            raise DevError(f"{self._file}: unknown flag {unknown[0]!r} (valid values: {', '.join(sorted(SAVED))})")
        return saved

    def save(self, flags: Mapping[str, str]) -> None:
        public = {name: value for name, value in sorted(flags.items()) if not URL_LOGIN.search(value)}
        for name in flags.keys() - public.keys():
            self._say(f"note: --{name} holds a login, so it is not saved: repeat it next time")
        if public or self._file.exists():
            self._boundary.check(self._file, "the file")
            self._file.write_bytes(msgspec.json.format(msgspec.json.encode(_Content(1, public))) + b"\n")
            self._approver.remember(_concern(public))


def _command_line(flags: dict[str, str]) -> str:
    return " ".join(f"--{name}={value!r}" for name, value in flags.items())


def _concern(flags: dict[str, str]) -> Concern:
    file = {"apiVersion": "v1", "kind": "File", "metadata": {"name": FLAGS_FILE}, "flags": flags}
    return Concern(file, f"has the defaults {_command_line(flags)}", needs_approval=True)
