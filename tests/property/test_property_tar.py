"""Our tar headers are those of ``tarfile``, in both directions, and damage gives only our own error."""

import contextlib
import io
import random
import tarfile

import pytest

from sextant._shared.foundation.formats.tar import entries
from sextant._shared.foundation.formats.tar.entries import Entry, TarError
from sextant._shared.foundation.formats.tar.fields import parse_pax
from sextant._shared.foundation.formats.tar.reading import TarReader
from sextant._shared.foundation.formats.tar.source import ByteSource
from sextant._shared.foundation.formats.tar.writing import END_OF_ARCHIVE, encode_head, padding
from tests.support.effort import scaled

KINDS = (entries.REGULAR, entries.DIRECTORY, entries.SYMLINK, entries.HARDLINK, entries.CHAR, entries.FIFO)


def name(dice):
    letters = dice.choices(
        "ab é\udcff\n=", k=dice.choice([1, 50, 88, 89, 90, 91, 100, 101, 990, dice.randrange(1, 300)])
    )
    return "".join(letters)


def random_entry(dice):
    entry = Entry(name(dice), dice.choice(KINDS), dice.randrange(0o10000))
    entry.uid, entry.gid = dice.choices([0, 1000, 8**7 - 1, 8**7, 2**32 - 2], k=2)
    entry.mtime_ns = dice.choice([0, -5, 1_800_000_000, 8**11]) * 10**9 + dice.choice([0, 250_000_000])
    if entry.kind == entries.REGULAR:
        entry.size = dice.choice([0, 1, 511, 512, 513])
        entry.xattrs = {f"user.{number}": b"\n=\0" * dice.randrange(40) for number in range(dice.randrange(3))}
    elif entry.kind in (entries.SYMLINK, entries.HARDLINK):
        entry.link = name(dice)
    elif entry.kind == entries.CHAR:
        entry.device = (dice.randrange(4096), dice.randrange(1 << 20))
    return entry


def written(members):
    return b"".join(encode_head(one) + b"x" * one.size + padding(one.size) for one in members) + END_OF_ARCHIVE


def read(data, dice):
    step = dice.choice([7, 512, 1000, len(data) + 1])
    found = list(TarReader(ByteSource(data[at : at + step] for at in range(0, len(data), step))))
    for entry in found:
        entry.name = entry.name.rstrip("/")
    return found


@pytest.mark.parametrize("seed", range(scaled(5)))
def test_members_survive_a_round_trip_through_tarfile(seed):
    dice = random.Random(seed)
    members = [random_entry(dice) for _ in range(60)]
    assert read(written(members), dice) == members
    rewritten = io.BytesIO()
    with tarfile.open(fileobj=io.BytesIO(written(members))) as ours, tarfile.open(None, "w", rewritten) as theirs:
        assert [(one.name, one.linkname, one.uid, one.mtime) for one in ours] == [
            (one.name, one.link, one.uid, pytest.approx(one.mtime_ns / 1e9, abs=1e-3)) for one in members
        ]
        for member in ours:
            theirs.addfile(member, io.BytesIO(b"x" * member.size))
    assert read(rewritten.getvalue(), dice) == members


def test_a_time_that_tarfile_writes_with_an_exponent_is_read():
    member = tarfile.TarInfo("early")
    member.mtime = 0.00005
    assert read(member.tobuf(), random.Random(0))[0].mtime_ns == 50_000


def test_a_pax_header_with_bytes_after_its_last_record_is_refused():
    with pytest.raises(TarError, match="malformed"):
        parse_pax(b"6 a=b\nrest")


@pytest.mark.parametrize("seed", range(scaled(3)))
def test_damage_raises_no_other_error_and_adds_no_member(seed):
    dice = random.Random(seed)
    sparse = Entry("holes", entries.REGULAR, size=2, sparse=[(0, 1), (9000, 1)], real_size=20_000)
    whole = written([sparse, *(random_entry(dice) for _ in range(3))])
    filled = [at for at, byte in enumerate(whole) if byte]
    for _ in range(300):
        at = dice.choice(filled)
        damaged = whole[:at] + dice.choice([b"", bytes([dice.randrange(256)]) + whole[at + 1 :]])
        with contextlib.suppress(TarError):
            assert len(read(damaged, dice)) <= 4
