"""Lines do not depend on how their stream is cut into pieces."""

import asyncio
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.formats.lines import LineSplitter, LineTooLongError, read_lines

pytestmark = pytest.mark.slow


@given(st.lists(st.text("a\r\n", max_size=4).map(str.encode), max_size=6))
def test_pieces_give_the_lines_of_the_whole(pieces):
    splitter = LineSplitter()
    lines = [line for piece in pieces for line in splitter.feed(piece)]
    assert [*lines, splitter.rest] == b"".join(pieces).split(b"\n")


async def lines_of(data):
    reader = asyncio.StreamReader()
    reader.feed_data(data)
    reader.feed_eof()
    return [line async for lines in read_lines(partial(reader.read, 2), 4) for line in lines]


async def test_the_last_line_needs_no_line_feed_and_a_long_one_is_refused():
    assert await lines_of(b"abcd\ne") == [b"abcd", b"e"]
    with pytest.raises(LineTooLongError):
        await lines_of(b"abcdefg\n")
