"""Rewords buildah's output as that of Docker's classic builder, which clients parse."""

import re

from sextant._shared.images.building.dockerfile import Dockerfile

_STEP = re.compile(r"(?:\[(\d+)/\d+\] )?STEP (\d+)/(\d+): (.*)")
_NOISE = re.compile(
    r"(\[\d+/\d+\] )?COMMIT|Getting image source signatures|Copying (blob|config) sha256:\w+|Storing signatures"
    r"|Writing manifest to image destination|Error: building at STEP .*"
)


class Transcript:
    """Numbers the steps of ``dockerfile`` through all of its stages."""

    def __init__(self, dockerfile: Dockerfile) -> None:
        self._steps: dict[int, int] = {}
        for number, stage in enumerate(dockerfile.stages, 1):
            self._steps[number] = 1 + len(stage.instructions)
            if dockerfile.target and stage.name == dockerfile.target.lower():
                break

    def reword(self, line: str) -> str:
        """Return the line to show, or "" for none."""
        if step := _STEP.fullmatch(line):
            stage = int(step[1] or 1)
            self._steps[stage] = int(step[3])  # with the base image's triggers
            earlier = sum(count for number, count in self._steps.items() if number < stage)
            return f"Step {earlier + int(step[2])}/{sum(self._steps.values())} : {step[4]}"
        if line.startswith("--> Using cache "):
            return " ---> Using cache"
        return "" if _NOISE.fullmatch(line) else line
