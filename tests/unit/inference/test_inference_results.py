"""A source's results file is bounded."""

import os
from contextlib import closing

import pytest

from sextant._cluster.addons.inference.results_file import ResultsFile


def test_results_are_rotated_by_size_but_links_are_left_alone(tmp_path):
    (tmp_path / "link").symlink_to("target")
    for name in ("results", "link"):
        with closing(ResultsFile(tmp_path / name, 4)) as results:
            for line in (b"1\n", b"2\n", b"3\n", b"4\n", b"5\n"):
                results.write(line)
    found = {file.name: "".join(file.read_text().split()) for file in tmp_path.iterdir()}
    assert found == {"results": "5", "results.1": "34", "link": "12345", "target": "12345"}


def test_a_file_that_two_sources_share_is_rotated_once(tmp_path):
    with closing(ResultsFile(tmp_path / "out", 4)) as first, closing(ResultsFile(tmp_path / "out", 4)) as second:
        first.write(b"1234")
        second.write(b"5")
        second.write(b"6")
    assert {file.name: file.read_text() for file in tmp_path.iterdir()} == {"out": "6", "out.1": "12345"}


def test_a_pipe_without_a_reader_does_not_block(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(OSError, match="No such device"):
        ResultsFile(tmp_path / "pipe", 4)
