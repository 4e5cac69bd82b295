"""Container logs: the reader's options, following across rotations, the rotation itself."""

import gzip
import os
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.cri.logs.files import LogReader, rotated_files
from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._systems.containers.runtime.monitor.log import STDOUT, Log
from sextant._systems.kubernetes.node.cleanup.sweep import Sweeper
from sextant._systems.kubernetes.node.cri import POD_UID, CRIError
from sextant._systems.kubernetes.node.kubeletconfig import KubeletConfiguration
from sextant._systems.kubernetes.node.logs.reader import LogOptions, log_files, stream_log, tail_text
from sextant._systems.kubernetes.node.logs.rotation import MAX_BYTES, LogRotator

STAMP = "2026-01-01T00:00:{:02d}.000000000Z"


def line(text: str, *, second: int = 0, stream: str = "stdout", tag: str = "F") -> str:
    return f"{STAMP.format(second)} {stream} {tag} {text}\n"


async def shown(directory: Path, **options: object) -> str:
    pieces = stream_log(directory, 0, LogOptions(**options), SystemClock(), lambda: False)  # type: ignore[arg-type]
    return b"".join([piece async for piece in pieces]).decode()


@pytest.fixture
def rotated(tmp_path: Path) -> Path:
    """Three files: lines 0 to 2 compressed, 3 to 5 rotated, 6 and 7 current."""
    with gzip.open(tmp_path / "0.log.20260101-000000.gz", "wb") as file:
        file.write("".join(line(str(n), second=n) for n in range(3)).encode())
    (tmp_path / "0.log.20260101-000001").write_text("".join(line(str(n), second=n) for n in range(3, 6)))
    (tmp_path / "0.log").write_text("".join(line(str(n), second=n) for n in range(6, 8)))
    return tmp_path


@pytest.mark.parametrize(
    ("options", "lines"),
    [
        ({}, range(8)),
        ({"tail_lines": 0}, []),
        ({"tail_lines": 1}, [7]),
        ({"tail_lines": 2}, [6, 7]),
        ({"tail_lines": 3}, [5, 6, 7]),
        ({"tail_lines": 7}, range(1, 8)),
        ({"tail_lines": 99}, range(8)),
        ({"since": 1767225604.0}, range(4, 8)),
        ({"limit_bytes": 5}, None),
    ],
)
async def test_options_count_across_rotated_files(rotated: Path, options: dict[str, object], lines: list[int]) -> None:
    text = await shown(rotated, **options)
    assert text == ("0\n1\n2" if lines is None else "".join(f"{n}\n" for n in lines))


async def test_streams_and_timestamps(tmp_path: Path) -> None:
    (tmp_path / "0.log").write_text(line("out") + line("err", stream="stderr") + line(""))
    assert await shown(tmp_path, stream="Stderr") == "err\n"
    assert await shown(tmp_path, stream="Stdout", timestamps=True) == f"{STAMP.format(0)} out\n{STAMP.format(0)} \n"


async def test_pieces_of_a_line_are_one_line(tmp_path: Path) -> None:
    (tmp_path / "0.log").write_text(line("a", tag="P") + line("b", tag="P") + line("c") + line("next"))
    assert await shown(tmp_path) == "abc\nnext\n"
    assert await shown(tmp_path, timestamps=True) == f"{STAMP.format(0)} abc\n{STAMP.format(0)} next\n"
    assert await shown(tmp_path, tail_lines=2) == "abc\nnext\n"
    assert await shown(tmp_path, tail_lines=1) == "next\n"


async def test_a_tail_does_not_grow_while_it_is_sent(tmp_path: Path) -> None:
    (tmp_path / "0.log").write_text(line("a") + line("b"))
    pieces = stream_log(tmp_path, 0, LogOptions(tail_lines=1), SystemClock(), lambda: True)
    assert await anext(pieces) == b"b\n"
    (tmp_path / "0.log").write_text(line("a") + line("b") + line("c"))
    assert [piece async for piece in pieces] == []


async def test_what_is_not_a_log_line_is_left_out(tmp_path: Path) -> None:
    (tmp_path / "0.log").write_text("rubbish\n" + line("good") + "half a li")
    assert await shown(tmp_path, since=1.0) == "good\n"


@pytest.mark.slow
@given(st.lists(st.tuples(st.text("ab ", max_size=9), st.sampled_from("PF")), max_size=30), st.integers(0, 12))
def test_a_tail_is_the_end_of_the_whole(
    tmp_path_factory: pytest.TempPathFactory, parts: list[tuple[str, str]], wanted: int
) -> None:
    directory = tmp_path_factory.mktemp("log")
    lines = [line(text, tag=tag) for text, tag in parts] + [line("end")]
    cut = len(lines) // 2
    (directory / "0.log.1").write_text("".join(lines[:cut]))
    (directory / "0.log").write_text("".join(lines[cut:]))
    whole = "".join(text + ("\n" if tag == "F" else "") for text, tag in [*parts, ("end", "F")])
    expected = "".join(whole.splitlines(keepends=True)[-wanted:]) if wanted else ""
    assert tail_text(directory, 0, LogOptions(tail_lines=wanted)).decode() == expected


def test_a_slow_follower_loses_nothing_over_many_rotations(tmp_path: Path) -> None:
    path = tmp_path / "0.log"
    path.write_text(line("0"))
    follower = LogReader(path, is_following=True)
    assert len(follower.read()) == 1
    for rotation in range(3):
        with path.open("a") as file:
            file.write(line(f"late {rotation}"))
        aside = path.with_name(f"0.log.{rotation}")
        path.rename(aside)
        path.write_text(line(f"new {rotation}"))
        if rotation == 1:
            packed = aside.with_name(f"{aside.name}.gz")
            packed.write_bytes(gzip.compress(aside.read_bytes()))
            aside.unlink()
    texts = [one.split(b" ", 3)[3].decode() for lines in iter(follower.read, []) for one in lines]
    follower.close()
    assert texts == ["late 0", "new 0", "late 1", "new 1", "late 2", "new 2"]


def test_a_line_that_is_not_whole_yet_waits(tmp_path: Path) -> None:
    path = tmp_path / "0.log"
    path.write_text("2026 stdout F ha")
    follower = LogReader(path, is_following=True)
    assert follower.read() == []
    with path.open("a") as file:
        file.write("lf\n")
    assert follower.read() == [b"2026 stdout F half"]
    follower.close()


async def test_following_ends_with_the_container(tmp_path: Path) -> None:
    path = tmp_path / "0.log"
    path.write_text(line("one"))
    answers = iter([True, True, False])

    def is_running() -> bool:
        with path.open("a") as file:
            file.write(line("more"))
        return next(answers)

    pieces = stream_log(tmp_path, 0, LogOptions(follow=True), SystemClock(), is_running)
    assert b"".join([piece async for piece in pieces]).decode() == "one\nmore\nmore\nmore\n"


class Writer:
    """A container's log writer: opens its file anew when told."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.file = path.open("a")

    async def reopen(self) -> None:
        self.file.close()
        self.file = self.path.open("a")

    def write(self, text: str) -> None:
        self.file.write(line(text))
        self.file.flush()

    def close(self) -> None:
        self.file.close()


async def test_rotation_keeps_five_files(tmp_path: Path) -> None:
    clock = VirtualClock()
    rotator = LogRotator(clock, max_bytes=100, max_files=5)
    path = tmp_path / "0.log"
    writer = Writer(path)
    assert not await rotator.rotate(path, writer.reopen)
    for number in range(8):
        for _ in range(4):
            writer.write(f"{number}")
        await clock.advance(1)
        assert await rotator.rotate(path, writer.reopen)
    writer.write("last")
    writer.close()
    files = rotated_files(path)
    assert len(files) == 4
    assert [file.suffix == ".gz" for file in files] == [True, True, True, False]
    text = await shown(tmp_path)
    assert text == "".join(f"{n}\n" * 4 for n in range(4, 8)) + "last\n"


async def test_a_failed_rotation_holds_up_no_other(tmp_path: Path) -> None:
    pod = {"metadata": {"namespace": "n", "name": "p", "uid": "u"}}
    logs = {name: tmp_path / "n_p_u" / name / "0.log" for name in "ab"}
    for path in logs.values():
        path.parent.mkdir(parents=True)
        path.touch()
        os.truncate(path, MAX_BYTES)
    cri = AsyncMock()
    cri.containers.return_value = [
        {"id": name, "labels": {POD_UID: "u"}, "state": "CONTAINER_RUNNING", "metadata": {"name": name}}
        for name in logs
    ]
    cri.reopen_log.side_effect = [CRIError("Internal", "no space left"), None]
    await Sweeper(
        Mock(log_root=tmp_path, kubelet=KubeletConfiguration()), lambda: [pod], set, cri, VirtualClock()
    ).rotate_logs()
    assert [len(rotated_files(path)) for path in logs.values()] == [0, 1]


async def test_a_failed_rotation_leaves_the_log_as_it_was(tmp_path: Path) -> None:
    path = tmp_path / "0.log"
    path.write_text(line("x") * 10)

    async def refuse() -> None:
        raise CRIError("UNAVAILABLE", "gone")

    with pytest.raises(CRIError):
        await LogRotator(VirtualClock(), max_bytes=10).rotate(path, refuse)
    assert path.read_text() == line("x") * 10
    assert not rotated_files(path)


def test_a_burst_of_output_is_bounded_by_the_runtime(tmp_path):
    log = Log(str(tmp_path / "0.log"), max_bytes=100, max_files=3)
    for number in range(50):
        log.feed(STDOUT, b"%d\n" % number)
    log.close()
    files = log_files(tmp_path, 0)
    kept = [int(line.split()[-1]) for file in files for line in file.read_text().splitlines()]
    assert (len(files), kept) == (3, list(range(kept[0], 50)))
