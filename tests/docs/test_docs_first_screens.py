"""A how-to shows what to type and what one sees, before the reader has to scroll."""

import re

import pytest

from tests.support.demos import ROOT, transcripts

SCREEN_LINES = 30


def shows_a_result(page: str) -> bool:
    visible = re.sub(r"(?m)^<!--.*-->\n", "", page)
    screen = "\n".join(visible.splitlines()[:SCREEN_LINES])
    steps = transcripts(screen.removesuffix("```console") + "\n```")  # the screen may end inside a block
    has_output = any(line not in ("", "...") for step in steps for line in step.expected)
    return has_output or "![" in screen


def test_every_how_to_opens_with_a_command_and_its_output_or_a_picture():
    pages = sorted(ROOT.glob("docs/how-to/*.md"))
    assert pages
    assert [page.name for page in pages if not shows_a_result(page.read_text())] == []


@pytest.mark.parametrize(
    "page",
    [
        "```sh\nsextant status\n```",
        "```console\n$ sextant up\n...\n$ sextant status\n```\nProse.",
        "\n" * (SCREEN_LINES - 2) + "```console\n$ sextant status\nready\n```",
    ],
    ids=["no transcript", "no output", "too late"],
)
def test_what_does_not_count(page):
    assert not shows_a_result(page)
