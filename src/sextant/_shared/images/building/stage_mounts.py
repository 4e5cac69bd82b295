"""Makes a writable bind mount of a stage or an image behave under buildah as under BuildKit, or fail.

Older buildah writes through to what it mounts, so each such mount gets a throwaway stage. Newer buildah discards the
writes in an overlay, which shows a single file as empty. Only the build can tell a file from a folder, so a further
``RUN`` compares that mount with a read-only one. Between 1.28 and 1.39, it depends on the patch release.
"""

import shlex
from dataclasses import dataclass

from sextant._shared.images.building.dockerfile import Dockerfile, Instruction

_ORIGINAL = "/.sextant-ro"
_WRITABLE = "/.sextant-rw"


@dataclass(frozen=True, slots=True)
class StageMount:
    """The path ``source`` of the stage or image ``origin``, which the ``RUN`` in ``line`` mounts from ``name``."""

    line: int
    origin: str
    source: str
    name: str

    def prepare(self, dockerfile: Dockerfile, version: tuple[int, ...]) -> None:
        """Add the stage and the instruction that this mount needs."""
        stage, position = next(
            (stage, position)
            for stage in dockerfile.stages
            for position, instruction in enumerate(stage.instructions)
            if instruction.line == self.line
        )
        if self.source and version > (1, 28):
            stage.instructions.insert(position, self._check())
        if self.name != self.origin:
            dockerfile.insert_copy(self.origin, self.name, before=stage)

    def _check(self) -> Instruction:
        mount = f"--mount=type=bind,from={self.name},source=/{self.source}"
        message = (
            f"line {self.line}: this buildah would mount the file {self.source} of {self.origin} empty: "
            "drop rw, mount its folder, or set SEXTANT_BUILDER=docker"
        )
        is_intact = f"[ ! -f {_ORIGINAL} ] || [ ! -s {_ORIGINAL} ] || [ -f {_WRITABLE} -a -s {_WRITABLE} ]"
        flags = (f"{mount},target={_ORIGINAL},ro", f"{mount},target={_WRITABLE},rw")
        return Instruction(self.line, "RUN", flags, f"{is_intact} || {{ echo {shlex.quote(message)}; exit 1; }}")
