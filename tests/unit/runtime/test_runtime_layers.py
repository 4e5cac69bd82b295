"""Unpacking layers: what images may do, and what hostile ones try."""

import bz2
import contextlib
import gzip
import hashlib
import io
import json
import os
import stat
import subprocess
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import zstandard
from hypothesis import given, settings
from hypothesis import strategies as st

from sextant._cluster.rootless.support import can_make_namespaces
from sextant._shared.foundation.formats.tar.reading import TarReader
from sextant._shared.foundation.formats.tar.source import ByteSource
from sextant._systems.containers.runtime.errors import ImageError
from sextant._systems.containers.runtime.unpack import inroot
from sextant._systems.containers.runtime.unpack.layer import OPAQUE_XATTR, LayerApplier, UnpackLimits
from sextant._systems.containers.runtime.unpack.merge import adopt_directories, merge_layers
from sextant._systems.containers.runtime.unpack.stream import decompress
from sextant._systems.containers.runtime.unpack.worker import unpack_layer

pytestmark = pytest.mark.root


def member(
    name: str, data: bytes = b"", kind: bytes = tarfile.REGTYPE, **fields: object
) -> tuple[tarfile.TarInfo, bytes]:
    info = tarfile.TarInfo(name)
    info.type, info.size, info.mode = kind, len(data), 0o755 if kind == tarfile.DIRTYPE else 0o644
    for key, value in fields.items():
        setattr(info, key, value)
    return info, data


def link(name: str, target: str, kind: bytes = tarfile.SYMTYPE) -> tuple[tarfile.TarInfo, bytes]:
    return member(name, kind=kind, linkname=target)


def directory(name: str, **fields: object) -> tuple[tarfile.TarInfo, bytes]:
    return member(name, kind=tarfile.DIRTYPE, **fields)


def archive(*members: tuple[tarfile.TarInfo, bytes], form: int = tarfile.PAX_FORMAT) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=form) as tar:
        for info, data in members:
            tar.addfile(info, io.BytesIO(data))
    return buffer.getvalue()


def apply(root: Path, data: bytes, limits: UnpackLimits | None = None) -> Path:
    root.mkdir(exist_ok=True)
    with LayerApplier(root, limits or UnpackLimits()) as applier:
        applier.apply(TarReader(ByteSource(iter([data]))))
    return root


@pytest.fixture(params=["openat2", "walk"])
def root(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A target directory, once with the kernel's in-root resolution and once with our own."""
    if request.param == "walk":
        monkeypatch.setattr(inroot, "has_openat2", lambda: False)
    elif not inroot.has_openat2():
        pytest.skip("no openat2 on this kernel")
    (tmp_path / "victim").write_text("untouched")
    return tmp_path / "root"


HOSTILE: dict[str, list[tuple[tarfile.TarInfo, bytes]]] = {
    "hard link to an absolute path": [link("l", "/etc/passwd", tarfile.LNKTYPE)],
    "hard link to nothing": [link("l", "missing", tarfile.LNKTYPE)],
    "hard link to a directory": [directory("d"), link("l", "d", tarfile.LNKTYPE)],
    "file as a directory": [member("f", b"x"), member("f/g", b"x")],
    "symlink loop": [link("a", "b"), link("b", "a"), member("a/x", b"x")],
    "whiteout device": [member("d", kind=tarfile.CHRTYPE, devmajor=0, devminor=0)],
    "whiteout of dot-dot": [member(".wh...", b"")],
    "nul in a name": [member("a", b"x", pax_headers={"path": "a\0b"})],
    "long component": [member("x" * 300, b"x")],
}


@pytest.mark.parametrize("name", HOSTILE)
def test_hostile_archives_are_refused(root: Path, name: str) -> None:
    with pytest.raises(ImageError):
        apply(root, archive(*HOSTILE[name]))
    assert (root.parent / "victim").read_text() == "untouched"


def test_paths_out_of_the_image_lead_back_into_it(root: Path) -> None:
    """As ko and kaniko write them: absolute, the root itself, with dots; and what only means harm is harmless."""
    apply(
        root,
        archive(
            directory("/"),
            directory("/ko-app"),
            member("/ko-app/app", b"app", mode=0o755),
            link("/usr/bin/y", "/ko-app/app", tarfile.LNKTYPE),
            member("opt/x/../y", b"y"),
            member("../victim", b"x"),
            member("a/../../../b", b"b"),
            link("l", "../victim", tarfile.LNKTYPE),
        ),
    )
    found = {str(path.relative_to(root)): path.read_text() for path in root.rglob("*") if path.is_file()}
    assert found == {"ko-app/app": "app", "usr/bin/y": "app", "opt/y": "y", "victim": "x", "b": "b", "l": "x"}
    assert (root / "usr/bin/y").stat().st_ino == (root / "ko-app/app").stat().st_ino
    assert (root.parent / "victim").read_text() == "untouched"


def test_attributes_that_linux_does_not_have_are_left_out(root: Path) -> None:
    headers = {"SCHILY.xattr.com.apple.provenance": "\x01", "SCHILY.xattr.user.kept": "yes"}
    apply(root, archive(member("f", b"x", pax_headers=headers)))
    assert "com.apple.provenance" not in os.listxattr(root / "f")


def test_links_out_of_the_image_lead_back_into_it(root: Path) -> None:
    outside = root.parent
    apply(
        root,
        archive(
            link("absolute", str(outside)),
            link("relative", "../../../../" + str(outside)),
            member("absolute/victim", b"inside"),
            member("relative/second", b"inside"),
        ),
    )
    assert (outside / "victim").read_text() == "untouched"
    assert not (outside / "second").exists()
    inside = root / str(outside).lstrip("/")
    assert (inside / "victim").read_bytes() == b"inside"
    assert (inside / "second").read_bytes() == b"inside"


def test_a_link_is_replaced_not_followed(root: Path) -> None:
    victim = root.parent / "victim"
    apply(
        root,
        archive(link("f", str(victim)), member("f", b"mine", mode=0o600), link("d", str(root.parent)), directory("d")),
    )
    assert victim.read_text() == "untouched"
    assert (root / "f").read_bytes() == b"mine"
    assert (root / "d").is_dir()
    assert not (root / "d").is_symlink()


def test_a_legitimate_absolute_directory_link_works(root: Path) -> None:
    apply(root, archive(directory("usr"), directory("usr/etc"), link("etc", "/usr/etc"), member("etc/hosts", b"h")))
    assert (root / "usr" / "etc" / "hosts").read_bytes() == b"h"
    assert (root / "etc").is_symlink()


def test_metadata_survives(root: Path) -> None:
    big_uid = 3_000_000
    capability = b"\x01\x00\x00\x02\x00\x04\x00\x00" + b"\0" * 12
    headers = {
        "mtime": "1234567890.123456789",
        "SCHILY.xattr.user.note": "hi",
        "SCHILY.xattr.trusted.overlay.opaque": "y",
    }
    cap = {"SCHILY.xattr.security.capability": capability.decode("latin-1")}
    data = archive(
        directory("d", mtime=1000, mode=0o2775),
        member("d/suid", b"x", mode=0o4755, uid=1000, gid=2000, pax_headers=headers),
        member("d/owner", b"x", uid=big_uid, gid=big_uid),
        member("d/cap", b"x", uid=7, pax_headers=cap),
        link("d/hard", "d/suid", tarfile.LNKTYPE),
        member("dev", kind=tarfile.CHRTYPE, devmajor=1, devminor=3),
        member("pipe", kind=tarfile.FIFOTYPE),
    )
    apply(root, data)
    status = (root / "d" / "suid").stat()
    assert (stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid) == (0o4755, 1000, 2000)
    assert status.st_mtime_ns == 1234567890_123456789
    assert os.getxattr(root / "d" / "suid", "user.note") == b"hi"
    assert "trusted.overlay.opaque" not in os.listxattr(root / "d" / "suid")
    assert (root / "d" / "owner").stat().st_uid == big_uid
    assert "security.capability" in os.listxattr(root / "d" / "cap")
    assert (root / "d" / "hard").stat().st_ino == status.st_ino
    assert (root / "d").stat().st_mtime == 1000
    assert stat.S_IMODE((root / "d").stat().st_mode) == 0o2775
    assert (root / "dev").stat().st_rdev == os.makedev(1, 3)
    assert stat.S_ISFIFO((root / "pipe").stat().st_mode)


@pytest.mark.parametrize("form", [tarfile.GNU_FORMAT, tarfile.PAX_FORMAT, tarfile.USTAR_FORMAT])
def test_long_names_in_each_format(root: Path, form: int) -> None:
    path = "/".join(["component" * 3] * 3) + "/file"
    if form != tarfile.USTAR_FORMAT:
        path = "/".join(["component" * 12] * 6) + "/file"
    apply(root, archive(member(path, b"x"), form=form))
    assert (root / path).read_bytes() == b"x"


def test_whiteouts_become_overlays_and_spare_the_own_layer(root: Path) -> None:
    apply(
        root,
        archive(
            directory("a"),
            member("a/.wh.gone"),
            member("a/own", b"x"),
            member("a/.wh.own"),
            directory("b"),
            member("b/kept", b"x"),
            member("b/.wh..wh..opq"),
            member(".wh.late"),
            directory("late"),
            member("late/new", b"x"),
            directory("early"),
            member("early/new", b"x"),
            member(".wh.early"),
            member(".wh..wh.plnk", b"x"),
        ),
    )
    gone = (root / "a" / "gone").lstat()
    assert stat.S_ISCHR(gone.st_mode)
    assert gone.st_rdev == 0
    assert (root / "a" / "own").read_bytes() == b"x"
    for name in ("b", "late", "early"):
        assert os.getxattr(root / name, OPAQUE_XATTR) == b"y"
    assert (root / "late" / "new").exists()
    assert (root / "early" / "new").exists()


def test_later_entries_replace_earlier_ones(root: Path) -> None:
    apply(
        root,
        archive(
            directory("x"),
            member("x/f", b"1"),
            member("x", b"file"),
            member("y", b"1"),
            directory("y"),
            member("y/g", b"2"),
        ),
    )
    assert (root / "x").read_bytes() == b"file"
    assert (root / "y" / "g").read_bytes() == b"2"
    apply(root, archive(directory("y", mode=0o700)))
    assert (root / "y" / "g").exists()
    assert stat.S_IMODE((root / "y").stat().st_mode) == 0o700


def test_implied_directories_take_their_attributes_from_below(tmp_path: Path) -> None:
    lower = apply(tmp_path / "lower", archive(directory("tmp", mode=0o1777, uid=5), directory("srv")))
    upper = tmp_path / "upper"
    upper.mkdir()
    with LayerApplier(upper, UnpackLimits()) as applier:
        applied = applier.apply(
            TarReader(ByteSource(iter([archive(member("tmp/f", b"x"), member("new/deep/f", b"x"))])))
        )
    assert applied.implied == ["tmp", "new", "new/deep"]
    assert stat.S_IMODE((upper / "new").stat().st_mode) == 0o755
    adopt_directories(upper, applied.implied, [lower])
    status = (upper / "tmp").stat()
    assert (stat.S_IMODE(status.st_mode), status.st_uid) == (0o1777, 5)


@pytest.mark.parametrize("side", ["upper", "lower"])
def test_attributes_of_implied_directories_do_not_pass_through_links(tmp_path: Path, side: str) -> None:
    outside = apply(tmp_path / "outside", archive(directory("b", mode=0o700, uid=7)))
    layers = {"lower": [directory("a", mode=0o777), directory("a/b", mode=0o777, uid=5)], "upper": [member("a/b/f")]}
    layers[side].append(link("a", str(outside)))
    lower, upper = (apply(tmp_path / name, archive(*members)) for name, members in layers.items())
    before = [path.stat() for path in (outside, outside / "b", upper / "a/b")]
    adopt_directories(upper, ["a", "a/b"], [lower])
    assert [path.stat() for path in (outside, outside / "b", upper / "a/b")] == before


def test_the_last_time_of_a_directory_counts(root: Path) -> None:
    apply(root, archive(directory("d", mtime=1), directory("d", mtime=2)))
    assert (root / "d").stat().st_mtime == 2


@pytest.mark.parametrize("form", [tarfile.PAX_FORMAT, tarfile.GNU_FORMAT])
@pytest.mark.parametrize("seconds", [-62135596800, -1, 1 << 40])
def test_impossible_times_are_1970(tmp_path: Path, seconds: int, form: int) -> None:
    assert (apply(tmp_path, archive(member("f", mtime=seconds), form=form)) / "f").stat().st_mtime == 0


def test_a_layer_may_end_with_its_last_file_but_not_within(root: Path) -> None:
    whole = archive(member("f", b"12345"))
    assert (apply(root, whole[:517]) / "f").read_bytes() == b"12345"
    with pytest.raises(ImageError, match="1 bytes too early"):
        apply(root, whole[:516])


def test_zstd_may_begin_with_a_skippable_frame() -> None:
    packed = bytes.fromhex("532a4d18 01000000 ff") + zstandard.compress(b"tar")
    assert b"".join(decompress(iter([packed]))) == b"tar"


def test_a_merged_directory_has_the_attributes_of_its_topmost_layer(tmp_path: Path) -> None:
    layers = [apply(tmp_path / n, archive(directory("d", pax_headers={f"SCHILY.xattr.user.{n}": "1"}))) for n in "ab"]
    merge_layers(layers, apply(tmp_path / "rootfs", archive()))
    assert os.listxattr(tmp_path / "rootfs/d") == ["user.b"]


def test_merging_layers_keeps_hard_links(tmp_path: Path) -> None:
    target = apply(tmp_path / "rootfs", archive())
    merge_layers([apply(tmp_path / "0", archive(member("a/f", b"x"), link("b/g", "a/f", tarfile.LNKTYPE)))], target)
    assert (target / "a/f").samefile(target / "b/g")


def test_merging_layers_applies_their_whiteouts(tmp_path: Path) -> None:
    base = apply(
        tmp_path / "0",
        archive(
            directory("a"),
            member("a/1", b"1"),
            member("a/2", b"2"),
            directory("b"),
            member("b/old", b"x"),
            member("f", b"x"),
        ),
    )
    top = apply(
        tmp_path / "1",
        archive(
            directory("a"),
            member("a/.wh.1"),
            directory("b"),
            member("b/.wh..wh..opq"),
            member("b/new", b"y"),
            directory("f"),
        ),
    )
    target = tmp_path / "rootfs"
    target.mkdir()
    merge_layers([base, top], target)
    names = sorted(str(path.relative_to(target)) for path in target.rglob("*"))
    assert names == ["a", "a/2", "b", "b/new", "f"]
    assert not os.listxattr(target / "b")


@pytest.mark.parametrize(
    "fields",
    [
        {"uid": 1 << 33},
        {"gid": 1 << 40},
        {"pax_headers": {"mtime": "9e99"}},
        {"pax_headers": {"mtime": "nan"}},
    ],
)
def test_numbers_beyond_the_kernels_are_refused(root: Path, fields: dict[str, object]) -> None:
    with pytest.raises(ImageError, match="layer: "):
        apply(root, archive(member("f", b"x", **fields)))


def test_limits_stop_bombs(root: Path) -> None:
    with pytest.raises(ImageError, match="more than 3 entries"):
        apply(root, archive(*(member(str(n), b"") for n in range(5))), UnpackLimits(entries=3))
    with pytest.raises(ImageError, match="more than 10 bytes"):
        apply(root, archive(member("big", b"x" * 100)), UnpackLimits(file_bytes=10))


def test_sparse_files_keep_their_holes(root: Path, tmp_path: Path) -> None:
    source = tmp_path / "sparse"
    with source.open("wb") as file:
        file.seek(5 << 20)
        file.write(b"middle")
        file.truncate(9 << 20)
    for form in ("gnu", "posix"):
        tar = tmp_path / f"{form}.tar"
        assert os.system(f"tar --format={form} -S -C {tmp_path} -cf {tar} sparse") == 0
        apply(root, tar.read_bytes())
        unpacked = root / "sparse"
        assert unpacked.read_bytes() == source.read_bytes()
        assert unpacked.stat().st_blocks * 512 < 1 << 20
        unpacked.unlink()


@pytest.mark.parametrize(
    "compress",
    [
        gzip.compress,
        lambda data: gzip.compress(data[:700]) + gzip.compress(data[700:]),
        lambda d: d,
        zstandard.compress,
        lambda d: zstandard.compress(d[:700]) + zstandard.compress(d[700:]),
    ],
)
def test_layers_are_verified_whatever_their_compression(tmp_path: Path, compress: Callable[[bytes], bytes]) -> None:
    data = archive(member("f", os.urandom(3000))) + b"\0" * 2048  # the padding counts for the digest
    blob = tmp_path / "blob"
    blob.write_bytes(compress(data))
    good, bad = tmp_path / "good", tmp_path / "bad"
    good.mkdir()
    bad.mkdir()
    result = unpack_layer(blob, good, "sha256:" + hashlib.sha256(data).hexdigest())
    assert result["entries"] == 1
    with pytest.raises(ImageError, match="its uncompressed digest is"):
        unpack_layer(blob, bad, "sha256:" + "0" * 64)


@pytest.mark.slow
def test_a_file_of_zeros_is_no_bomb(tmp_path: Path) -> None:
    """100 MiB of zeros are a few KiB in zstd."""
    data = archive(member("zeros", bytes(100 << 20)))
    blob, target = tmp_path / "blob", tmp_path / "target"
    blob.write_bytes(zstandard.compress(data, 19))
    assert blob.stat().st_size < 50_000
    target.mkdir()
    unpack_layer(blob, target, "sha256:" + hashlib.sha256(data).hexdigest())
    assert (target / "zeros").stat().st_size == 100 << 20


def test_damaged_compression_and_unknown_formats_are_named(tmp_path: Path) -> None:
    data = gzip.compress(archive(member("f", os.urandom(5000))))
    with pytest.raises(ImageError, match="damaged gzip"):
        list(decompress(iter([data[:1000] + b"garbage" + data[1007:]])))
    with pytest.raises(ImageError, match=r"checksum|octal"):
        apply(tmp_path / "r", bz2.compress(b"x" * 1000).ljust(1024, b"\1"))


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(st.binary(max_size=1200), st.integers(0, 1500), st.integers(0, 255))
def test_random_damage_never_escapes_nor_crashes(
    tmp_path_factory: pytest.TempPathFactory, junk: bytes, at: int, byte: int
) -> None:
    data = bytearray(archive(directory("d"), member("d/f", b"hello"), link("l", "d"), member("l/g", b"x")) + junk)
    data[at % len(data)] = byte
    top = tmp_path_factory.mktemp("fuzz")
    # an OSError is the kernel's own refusal of an odd name, mode or device
    with contextlib.suppress(ImageError, OSError):
        apply(top / "root", bytes(data))
    assert [path.name for path in top.iterdir()] == ["root"]


def unpack_without_root(tmp_path: Path, data: bytes) -> dict[str, Any]:
    """Unpack into tmp_path/target in a user namespace that has no id but root's."""
    (tmp_path / "blob").write_bytes(data)
    (tmp_path / "target").mkdir()
    diff_id = f"sha256:{hashlib.sha256(data).hexdigest()}"
    request = {"blob": str(tmp_path / "blob"), "target": str(tmp_path / "target"), "diffID": diff_id}
    worker = [
        "unshare",
        "--user",
        "--map-root-user",
        sys.executable,
        "-m",
        "sextant._systems.containers.runtime.unpack.worker",
    ]
    done = subprocess.run(worker, input=json.dumps(request).encode(), capture_output=True, check=True)
    result: dict[str, Any] = json.loads(done.stdout)
    return result


@pytest.mark.slow
@pytest.mark.skipif(not can_make_namespaces(), reason="user namespaces are switched off")
def test_in_a_user_namespace_layers_hide_by_what_overlayfs_reads_there(tmp_path: Path) -> None:
    device = member("d/null", kind=tarfile.CHRTYPE, devmajor=1, devminor=3)
    result = unpack_without_root(
        tmp_path, archive(directory("d"), member("d/.wh..wh..opq"), device, member(".wh.gone"))
    )
    assert "error" not in result
    target = tmp_path / "target"
    assert os.getxattr(target / "d", "user.overlay.opaque") == b"y"
    assert stat.S_ISCHR((target / "gone").stat().st_mode)
    assert not (target / "d/null").exists(), "nobody but root makes devices"


@pytest.mark.slow
@pytest.mark.skipif(not can_make_namespaces(), reason="user namespaces are switched off")
def test_an_owner_that_a_user_namespace_lacks_is_named(tmp_path: Path) -> None:
    result = unpack_without_root(tmp_path, archive(member("file", uid=7, gid=8)))
    assert result["error"] == "layer: 'file' belongs to 7:8, ids that this node does not have"
