"""Shortens the plain progress of ``buildctl`` to the Dockerfile's own steps, and finds out why a build has failed."""

import re
from collections import defaultdict, deque
from collections.abc import Collection

from sextant._shared.images.building.steps import Progress

_KEPT_LINES = 400
_OF_A_STEP = re.compile(r"#(\d+) (.*)")
_PLUMBING = re.compile(r"\[(internal|context \S+)\] ")
_TIMED_OUTPUT = re.compile(r"\d+\.\d+ ?(.*)")
_ERROR = re.compile(r"error: (?:failed to solve: )?(.*)")
_MARKED_LINE = re.compile(r" *(\d+) \| >>> ")
_NOISE = re.compile(r'Dockerfile:\d+$|time=\S+ level=warning msg="failed check for fsverity')
_RULE = re.compile(r"-{6,}")


class Transcript:
    """Takes the lines of one build. ``added_flags`` are left out of the instructions that they show."""

    def __init__(self, progress: Progress, added_flags: Collection[str]) -> None:
        self._progress = progress
        self._added_flags = sorted(added_flags, key=len, reverse=True)
        self._plumbing: set[str] = set()
        self._outputs: defaultdict[str, deque[str]] = defaultdict(lambda: deque(maxlen=_KEPT_LINES))
        self._is_in_summary = False
        self.error = ""
        self.failed_line = 0
        """The number of the Dockerfile's line that BuildKit blames."""
        self.failed_output: list[str] = []
        """The last lines that the failed step has printed."""

    def take(self, line: str) -> None:
        for flags in self._added_flags:
            line = line.replace(flags, "")
        if of_a_step := _OF_A_STEP.fullmatch(line):
            self._take_of_step(of_a_step[1], of_a_step[2])
        elif error := _ERROR.fullmatch(line):
            self.error = error[1]
        elif marked := _MARKED_LINE.match(line):
            self.failed_line = self.failed_line or int(marked[1])
        elif _RULE.fullmatch(line):  # what follows repeats the failed step's output and instruction
            self._is_in_summary = True
        elif not self._is_in_summary and not _NOISE.match(line):
            self._progress(line)

    def _take_of_step(self, number: str, text: str) -> None:
        if _PLUMBING.match(text):
            self._plumbing.add(number)
        elif text.startswith("ERROR"):
            self.failed_output = self.failed_output or list(self._outputs[number])
        elif number not in self._plumbing and text not in ("...", "CANCELED"):
            if output := _TIMED_OUTPUT.fullmatch(text):
                self._outputs[number].append(output[1])
            self._progress(f"#{number} {text}")
