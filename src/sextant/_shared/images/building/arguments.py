"""Gives each step under buildah the variables that it has under BuildKit.

BuildKit has one set of variables. The last ``ARG`` or ``ENV`` of a name wins, and a stage begins with all variables of
the stage that it is based on; there, that stage's ``ENV`` wins again. buildah has two sets: ``ENV`` always wins, and
older releases forget the arguments at each ``FROM``.

This module follows both models through a Dockerfile. Where a step would see a wrong value, an ``ARG`` or ``ENV`` with
the right one is put before it, and a last ``ENV`` restores what the image is to keep. Other Dockerfiles stay as they
are, so their images keep their IDs.
"""

import re
import shlex
from collections.abc import Iterable, Mapping

from sextant._shared.images.building.dockerfile import Dockerfile, Instruction, Stage
from sextant._shared.images.building.features import USE_BUILDKIT
from sextant._shared.images.building.variables import EXPANDING
from sextant._shared.images.errors import InvalidArgumentError


def with_buildkits_variables(dockerfile: Dockerfile, environments: Mapping[str, Mapping[str, str]]) -> Dockerfile:
    """Return a corrected copy. ``environments`` has the variables of each base image, by its name."""
    result = dockerfile.copy()
    for stage in result.needed_stages():
        ancestry = dockerfile.ancestry(dockerfile.stages[result.stages.index(stage)])
        variables = _Variables(dockerfile, environments.get(ancestry[0].base, {}))
        for ancestor in ancestry[:-1]:
            variables.follow(ancestor)
        stage.instructions = variables.follow(ancestry[-1])
        if stage is result.final_stage:
            stage.instructions += variables.restore_environment()
    return result


class _Variables:
    """The variables of both builders along one chain of stages."""

    def __init__(self, dockerfile: Dockerfile, inherited: Mapping[str, str]) -> None:
        self._dockerfile = dockerfile
        self._values = dict(inherited)
        """What a step sees under BuildKit."""
        self._image_environment = dict(inherited)
        """What BuildKit stores in the image."""
        self._buildah_environment = dict(inherited)
        self._buildah_arguments: dict[str, str] = {}
        self._line = 0

    def follow(self, stage: Stage) -> list[Instruction]:
        """Go through the next stage, and return its instructions with the corrections."""
        self._buildah_arguments = {}
        self._values |= self._image_environment
        instructions: list[Instruction] = []
        for step in stage.instructions:
            self._line = step.line
            instructions += filter(None, map(self._correction, self._names_read_by(step)))
            instructions.append(step)
            if step.keyword in ("ARG", "ENV"):
                self._assign(step)
        return instructions

    def restore_environment(self) -> list[Instruction]:
        """Return the instructions that take the arguments' values out of the image's environment again."""
        kept = self._image_environment.items()
        return [self._setting("ENV", name, value) for name, value in kept if self._buildah_environment[name] != value]

    def _names_read_by(self, step: Instruction) -> Iterable[str]:
        if step.keyword == "RUN":
            return self._values
        text = str(step) if step.keyword in EXPANDING else ""
        return [name for name in re.findall(r"\$\{?(\w+)", text) if name in self._values]

    def _assign(self, step: Instruction) -> None:
        assigned = self._dockerfile.assignments(step, self._values, may_be_unset=True)
        self._values |= assigned
        if step.keyword == "ARG":
            self._buildah_arguments |= assigned
        else:
            self._buildah_environment |= assigned
            self._image_environment |= assigned

    def _correction(self, name: str) -> Instruction | None:
        value = self._values[name]
        is_in_environment = name in self._buildah_environment
        known = self._buildah_environment if is_in_environment else self._buildah_arguments
        if known.get(name) == value:
            return None
        known[name] = value
        if not is_in_environment and name in self._dockerfile.build_args:
            return Instruction(0, "ARG", (), name)
        return self._setting("ENV" if is_in_environment else "ARG", name, value)

    def _setting(self, keyword: str, name: str, value: str) -> Instruction:
        if "\n" in value:
            raise InvalidArgumentError(
                f"{self._dockerfile.path}:{self._line}: buildah cannot pass on the value of {name}, which has several "
                f"lines: declare the argument in this stage, under a name that no ENV has, or {USE_BUILDKIT}"
            )
        return Instruction(0, keyword, (), f"{name}={shlex.quote(value)}")
