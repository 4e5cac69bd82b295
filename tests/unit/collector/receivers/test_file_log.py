"""Files that grow, move, shrink and are packed."""

import asyncio
import fcntl
import gzip
import random
from collections.abc import AsyncIterator
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import RefusedError, Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.pdata.validation import received
from sextant._systems.collector.receivers.file_log.matcher import expanded, path_pattern
from sextant._systems.collector.receivers.file_log.receiver import FileLog
from sextant._systems.collector.receivers.stanza.splitter import Multiline, Splitter
from sextant._tools.testkit.telemetry import Sink, settings_for
from sextant._tools.testkit.telemetry_data import items, receiver


class FolderStorage:
    """A storage extension of one folder."""

    is_durable = True

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def directory(self, kind: str, id_: str, name: str = "") -> Path:
        found = self.folder / f"{kind}_{id_}_{name}"
        found.mkdir(parents=True, exist_ok=True)
        return found


BENCHES: list[Bench] = []


@pytest.fixture(autouse=True)
async def _end() -> AsyncIterator[None]:
    yield
    while BENCHES:
        await BENCHES.pop().files.stop()


class Bench:
    """A receiver that looks when it is told to."""

    def __init__(self, folder: Path, config: str = "start_at: beginning", **extensions: Any) -> None:
        self.clock, self.sink = VirtualClock(), Sink()
        settings = settings_for("file_log", clock=self.clock, extensions=extensions)
        text = f"include: ['{folder}/*.log*']\n{config}"
        self.files: FileLog = receiver("file_log", text, {Signal.LOGS: self.sink}, settings)
        BENCHES.append(self)

    async def look(self, seconds: float = 0.2) -> list[Any]:
        """Return the bodies that are new."""
        await self.clock.advance(seconds)
        await self.files.poll()
        return [item.get("body", "") for item in self.taken()]

    def taken(self) -> list[dict[str, Any]]:
        found = [item for one in self.sink.payloads for item in items(one)]
        self.sink.payloads.clear()
        return found


def append(path: Path, text: str) -> None:
    with path.open("a") as file:
        file.write(text)


async def test_files_grow(tmp_path: Path) -> None:
    log, bench = tmp_path / "a.log", Bench(tmp_path)
    append(log, "one\n\n  two \r\nthr")
    assert await bench.look() == ["one", "two"]
    append(log, "ee\nfour")
    assert await bench.look() == ["three"]
    assert await bench.look(0.3) == []
    assert await bench.look(0.6) == ["four"]
    append(log, "\nfive\n")
    assert await bench.look() == ["five"]


async def test_the_end_is_where_reading_starts_by_default(tmp_path: Path) -> None:
    bench = Bench(tmp_path, "start_at: end")
    append(tmp_path / "a.log", "old\n")
    assert await bench.look() == []
    append(tmp_path / "a.log", "new\n")
    append(tmp_path / "b.log", "other\n")
    assert sorted(await bench.look()) == ["new", "other"]


async def test_renamed_files_are_read_to_their_end(tmp_path: Path) -> None:
    log, bench = tmp_path / "a.log", Bench(tmp_path)
    append(log, "1\n")
    assert await bench.look() == ["1"]
    append(log, "2\n")
    log.rename(tmp_path / "a.log.1")
    append(log, "first of the next\n")
    assert sorted(await bench.look()) == ["2", "first of the next"]
    append(log, "3\n")
    log.rename(tmp_path / "outside")
    assert await bench.look() == ["3"]
    assert await bench.look() == []


async def test_packed_files_go_on_where_the_plain_one_was(tmp_path: Path) -> None:
    log, bench = (
        tmp_path / "a.log",
        Bench(tmp_path, "{start_at: beginning, compression: auto}".strip("{}").replace(", ", "\n")),
    )
    append(log, "1\n2\n")
    assert await bench.look() == ["1", "2"]
    log.unlink()
    (tmp_path / "a.log.gz").write_bytes(gzip.compress(b"1\n2\n3\n"))
    assert await bench.look() == ["3"]
    (tmp_path / "b.log.gz").write_bytes(gzip.compress(b"x\ny\n"))
    assert await bench.look() == ["x", "y"]


@pytest.mark.parametrize(("mode", "expected"), [("ignore", []), ("read_whole_file", ["same", "a"]), ("read_new", [])])
async def test_cut_files(tmp_path: Path, mode: str, expected: list[str]) -> None:
    log, bench = tmp_path / "a.log", Bench(tmp_path, f"start_at: beginning\nfingerprint_size: 16\non_truncate: {mode}")
    log.write_text("same\n" + "a" * 20 + "\nb\nc\n")
    await bench.look()
    log.write_text("same\n" + "a" * 20 + "\n")
    found = await bench.look()
    assert [text[:1] if text[:1] == "a" else text for text in found] == expected


async def test_places_are_kept_over_restarts(tmp_path: Path) -> None:
    storage = FolderStorage(tmp_path / "storage")
    append(tmp_path / "a.log", "1\n2\n")
    config = "start_at: beginning\nstorage: keep"
    first = Bench(tmp_path, config, keep=storage)
    async with StandaloneHost("test", first.clock) as host:
        await first.files.start(host)
        assert await first.look() == ["1", "2"]
        await first.files.stop()
    append(tmp_path / "a.log", "3\n")
    second = Bench(tmp_path, "start_at: end\nstorage: keep", keep=storage)
    async with StandaloneHost("test", second.clock) as host:
        await second.files.start(host)
        assert await second.look() == ["3"]
        await second.files.stop()


async def test_attributes_header_and_operators(tmp_path: Path) -> None:
    config = """
start_at: beginning
include_file_path: true
include_file_record_number: true
include_file_record_offset: true
attributes: {env: prod, copy: 'EXPR(body)'}
resource: {host: box}
header: {pattern: '^#', metadata_operators: [{type: regex_parser, regex: '^# (?P<key>.*)'}]}
operators: [{type: json_parser, on_error: send_quiet}]
"""
    bench = Bench(tmp_path, config)
    append(tmp_path / "a.log", '# special\n{"a": "b"}\n')
    await bench.files.poll()
    payload = bench.sink.payloads[0].message()
    assert payload.resource_logs[0].resource.attributes[0].key == "host"
    assert bench.taken()[0]["attributes"] == {
        "log.file.name": "a.log",
        "log.file.path": str(tmp_path / "a.log"),
        "log.file.record_number": 2,
        "log.file.record_offset": 10,
        "key": "special",
        "env": "prod",
        "copy": '{"a": "b"}',
        "a": "b",
    }


async def test_long_records(tmp_path: Path) -> None:
    append(tmp_path / "a.log", "x" * 25_000 + "\nnext\n" + "y" * 600_000 + "\nlast\n")
    parts = await Bench(tmp_path, "start_at: beginning\nmax_log_size: 10000").look()
    assert [len(one) for one in parts][:5] == [10_000, 10_000, 5_000, 4, 10_000]
    cut = Bench(tmp_path, "start_at: beginning\nmax_log_size: 10000\nmax_log_size_behavior: truncate")
    assert await cut.look() == ["x" * 10_000, "next", "y" * 10_000, "last"]


async def test_records_that_are_refused_are_sent_again_if_wanted(tmp_path: Path) -> None:
    append(tmp_path / "a.log", "1\n")
    bench = Bench(tmp_path)
    bench.sink.error = RefusedError("full")
    assert await bench.look() == []
    bench.sink.error = None
    assert await bench.look() == []
    retrying = Bench(tmp_path, "start_at: beginning\nretry_on_failure: {enabled: true}")
    retrying.sink.error = RefusedError("full")
    async with StandaloneHost("test", retrying.clock) as host:
        await retrying.files.start(host)
        for _ in range(50):
            await retrying.clock.advance(0.2)
        retrying.sink.error = None
        while not retrying.sink.payloads:
            await retrying.clock.advance(1)
        assert [item["body"] for item in retrying.taken()] == ["1"]
        await retrying.files.stop()


@pytest.mark.parametrize(
    ("config", "text", "expected"),
    [
        ("max_log_size: 10\nmax_log_size_behavior: truncate", "x" * 20, ["x" * 10]),
        ("header: {pattern: '^#', metadata_operators: [{type: noop}]}", "# title\n1\n", ["1"]),
    ],
    ids=["truncated", "header"],
)
async def test_what_is_refused_at_shutdown_is_read_again_in_the_same_way(tmp_path, config, text, expected) -> None:
    append(tmp_path / "a.log", text)
    storage = FolderStorage(tmp_path / "storage")
    config += "\nstart_at: beginning\nstorage: keep\nretry_on_failure: {enabled: true}"
    first, second = (Bench(tmp_path, config, keep=storage) for _ in range(2))
    stopping = []

    async def refuse(_payload) -> None:
        stopping.append(asyncio.create_task(first.files.stop()))
        await asyncio.wait(stopping, timeout=0)
        raise RefusedError("full")

    first.sink.consume = refuse
    async with StandaloneHost("test", first.clock) as host:
        await first.files.start(host)
        await first.files.poll()
        await stopping[0]
        await second.files.start(host)
        assert await second.look() == expected


def split(data: bytes, encoding: str = "utf-8", **multiline: Any) -> tuple[list[Any], bytes]:
    splitter = Splitter(encoding, Multiline(**multiline))
    found = list(splitter.split(data))
    return [splitter.body(data[one.begin : one.end]) for one in found], data[found[-1].next :] if found else data


@pytest.mark.parametrize(
    ("data", "multiline", "bodies", "rest"),
    [
        (
            "LOGSTART 1 a\nbLOGSTART 2 cLOGSTART 3",
            {"line_start_pattern": r"LOGSTART \d"},
            ["LOGSTART 1 a\nb", "LOGSTART 2 c"],
            "LOGSTART 3",
        ),
        (
            "x LOGSTART 1 aLOGSTART 2",
            {"line_start_pattern": r"LOGSTART \d", "omit_pattern": True},
            ["x", "a"],
            "LOGSTART 2",
        ),
        ("ä LOGEND 1 b LOGEND 2 c", {"line_end_pattern": r"LOGEND \d"}, ["ä LOGEND 1", "b LOGEND 2"], " c"),
        ("a;b;c", {"line_end_pattern": ";", "omit_pattern": True}, ["a", "b"], "c"),
        ("1 a\n  b\n2 c\n", {"line_start_pattern": r"^\d"}, ["1 a\n  b"], "2 c\n"),
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16le", "utf-16be"])
def test_records_of_several_lines(
    encoding: str, data: str, multiline: dict[str, Any], bodies: list[str], rest: str
) -> None:
    codec = {"utf-16le": "utf-16-le", "utf-16be": "utf-16-be"}.get(encoding, encoding)
    assert split(data.encode(codec), encoding, **multiline) == (bodies, rest.encode(codec))


def test_bytes_that_are_no_text_keep_their_place() -> None:
    data = b"\xff\xfe a;\xc3\xa4\xff;rest"
    assert split(data, line_end_pattern=";", omit_pattern=True) == (["\ufffd\ufffd a", "ä\ufffd"], b"rest")
    assert split("\u0a0a\n".encode("utf-16-le"), "utf-16le") == (["\u0a0a"], b"")


def test_splitting_loses_nothing() -> None:
    choose = random.Random(7)
    for _ in range(300):
        data = bytes(choose.choices(b"ab\n;\xc3\xa4\xff", k=choose.randrange(40)))
        splitter = Splitter(
            "utf-8", choose.choice([Multiline(), Multiline(line_end_pattern=";"), Multiline(line_start_pattern="a+b")])
        )
        pieces = list(splitter.split(data))
        assert all(one.next == other.begin for one, other in pairwise(pieces))
        assert all(0 <= one.begin <= one.end <= one.next <= len(data) for one in pieces)


@pytest.mark.parametrize(
    ("pattern", "path", "matches"),
    [
        ("/a/*.log", "/a/b.log", True),
        ("/a/*.log", "/a/b/c.log", False),
        ("/a/**/*.log", "/a/b/c/d.log", True),
        ("**/*.gz", "/x/y.gz", True),
        ("/a/[!b]?", "/a/bc", False),
    ],
)
def test_paths(pattern: str, path: str, matches: bool) -> None:
    assert path_pattern(pattern).fullmatch(path) is matches


def test_braces() -> None:
    assert sorted(expanded("a.{b,c{1,2}}")) == ["a.b", "a.c1", "a.c2"]


async def test_the_newest_files(tmp_path: Path) -> None:
    for number in (1, 2, 10):
        append(tmp_path / f"{number}.log", f"{number}\n")
    config = (
        "start_at: beginning\nordering_criteria: {regex: '^(?P<n>\\d+)', top_n: 2, sort_by: [{sort_type: numeric, "
        "regex_key: n}]}"
    )
    assert await Bench(tmp_path, config).look() == ["10", "2"]


@pytest.mark.parametrize(
    ("config", "problem"),
    [
        ("fingerprint_size: 15", "'fingerprint_size' must be at least 16 bytes"),
        ("encoding: klingon", "unsupported encoding 'klingon'"),
        ("delete_after_read: true", "'delete_after_read' cannot be used with 'start_at: end'"),
        ("multiline: {line_start_pattern: a, line_end_pattern: b}", "only one of"),
        ("operators: [{type: x}]", "unsupported type 'x'"),
        ("ordering_criteria: {sort_by: [{sort_type: numeric}]}", "'regex' must be specified"),
    ],
)
def test_mistakes(tmp_path: Path, config: str, problem: str) -> None:
    with pytest.raises(InvalidError) as caught:
        Bench(tmp_path, config)
    assert problem in str(caught.value)


async def test_a_file_that_was_cut_and_grew_longer_is_read_once(tmp_path: Path) -> None:
    log, bench = tmp_path / "a.log", Bench(tmp_path)
    log.write_text("old\n")
    assert await bench.look() == ["old"]
    log.write_text("a longer line\n\n \nnext\n")
    assert await bench.look() == ["a longer line", "next"]


async def test_a_file_that_was_moved_away_gives_its_last_record(tmp_path: Path) -> None:
    config = "start_at: beginning\ninclude_file_owner_name: true\nmultiline: {line_start_pattern: ^E}"
    log, bench = tmp_path / "a.log", Bench(tmp_path, config)
    log.write_text("E1\nE2\n at\n")
    assert await bench.look() == ["E1"]
    log.rename(tmp_path / "gone")
    assert await bench.look() == ["E2\n at"]


async def test_only_what_was_read_whole_is_deleted(tmp_path: Path) -> None:
    bench = Bench(tmp_path, "start_at: beginning\ndelete_after_read: true\ncompression: auto")
    plain, packed = tmp_path / "a.log", tmp_path / "b.log.gz"
    plain.write_text("one\nno end")
    assert await bench.look() == ["one", "no end"]
    assert not plain.exists()
    lines = [random.Random(number).randbytes(500).hex() for number in range(900)]
    data = gzip.compress("\n".join(lines).encode())
    packed.write_bytes(data[: len(data) // 2])
    first = await bench.look()
    assert packed.exists()
    packed.write_bytes(data)
    assert first + await bench.look() == lines
    assert not packed.exists()
    packed.write_bytes(data[:10] + b"\xff" * 100)
    assert await bench.look() == []


@pytest.mark.parametrize(("encoding", "saved"), [("ascii", "utf-8"), ("utf8-raw", "utf-8-sig"), ("utf-16", "utf-16")])
async def test_files_as_they_are_saved(tmp_path: Path, encoding: str, saved: str) -> None:
    (tmp_path / "caf\udce9.log").write_bytes("é\r\n".encode(saved))
    assert await Bench(tmp_path, f"start_at: beginning\nencoding: {encoding}").look() == ["é"]


async def test_a_writer_gets_the_lock_between_looks(tmp_path: Path) -> None:
    log, bench = tmp_path / "a.log", Bench(tmp_path, "start_at: beginning\nacquire_fs_lock: true")
    for line in ("one", "two"):
        with log.open("a") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            print(line, file=file, flush=True)
            assert await bench.look() == []
        assert await bench.look() == [line]


async def test_archived_files_are_known_when_they_return(tmp_path: Path) -> None:
    log, bench = tmp_path / "a.log", Bench(tmp_path, "start_at: beginning\npolls_to_archive: 10")
    log.write_text("one\n")
    assert await bench.look() == ["one"]
    away = log.rename(tmp_path / "away")
    for _ in range(8):
        await bench.look()
    append(away.rename(log), "two\n")
    assert await bench.look() == ["two"]


@pytest.mark.parametrize(
    "line",
    [
        r'{"text": "half \ud83d", "\ud83d": 1}',
        r'{"level": "\ud83d"}',
        '{"time": "9999-01-01"}',
        '{"time": 1e999, "level": 1e999}',
        '{"number": 1' + "0" * 400 + "}",
        '{"deeper": ' + "[" * 20_000 + "]" * 20_000 + "}",
        '{"deep": ' + "[" * 600 + "]" * 600 + "}",
        '{"deep": ' + "[" * 60 + "]" * 60 + "}",
    ],
    ids=lambda line: line[:20],
)
async def test_an_odd_line_takes_no_other_with_it(tmp_path: Path, line: str) -> None:
    config = """start_at: beginning\noperators:
      - {type: json_parser, parse_ints: true}
      - {type: time_parser, parse_from: attributes.time, layout: "%Y-%m-%d"}
      - {type: severity_parser, parse_from: attributes.level}
    """
    (tmp_path / "a.log").write_text(f"before\n{line}\nafter\n")
    bench = Bench(tmp_path, config)
    await bench.files.poll()
    (sent,) = bench.sink.payloads
    assert [one["body"] for one in items(received(Signal.LOGS, sent.data))] == ["before", line, "after"]
