"""Images of real builders unpack to the same trees as in containerd, attribute by attribute.

Needs containerd, ctr and skopeo; a builder that is missing is skipped. The archives ``images/*.tar`` of the outside
test data are compared too. All programs run in a network of their own.
"""

import hashlib
import io
import os
import stat
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.layout import write_archive
from sextant._shared.images.oci.platform import host_platform
from sextant._systems.containers.runtime.image.archive import import_archive
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.system.records import RecordStore
from tests.support.clusters import needs_node, network_namespace, until
from tests.support.effort import long_test
from tests.support.peers import peer, shared_files

pytestmark = [*needs_node, long_test, pytest.mark.timeout(900)]

BASE, NAME = "localhost:5000/base:1", "example.test/made:1"
NET_RAW = "\x01\0\0\x02\0\x20" + "\0" * 14
# What each builder does to the base, and so has to write as a layer of its own.
CHANGES = """set -e
rm -r gone emptied becomes-file becomes-directory
mkdir emptied becomes-directory; echo new >emptied/new; echo file >becomes-file
cp -a zoo copy; mv zoo/deep moved; chmod 750 zoo/ping; ln zoo/ping ping; echo more >>zoo/suid
chown 3000000:70000 copy; chown -h 8:9 copy/dangling; touch -t 200102030405 copy/empty
dd if=bin/busybox of=holes bs=1k seek=3000 count=1
"""
CONTAINERD = """version = 2
root = "{0}/root"
state = "{0}/state"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.cri.v1.runtime", "io.containerd.cri.v1.images",
    "io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]
grpc.address = "{0}/c.sock"
"""
FROM_BASE = f"skopeo --insecure-policy copy --src-tls-verify=false docker://{BASE}"
BUILDAH = f"""b() {{ buildah --root $PWD/root --runroot $PWD/run --storage-driver vfs "$@"; }}
    b from --name c --tls-verify=false {BASE}; root=$(b mount c); (cd "$root"; sh "$OLDPWD/changes"); b commit"""
RECIPES = {
    "skopeo-oci": f"{FROM_BASE} oci-archive:image.tar:{NAME}",
    "skopeo-docker": f"{FROM_BASE} docker-archive:image.tar:{NAME}",
    "skopeo-zstd": f"{FROM_BASE} --dest-compress-format zstd oci-archive:image.tar:{NAME}",
    "skopeo-zstd-chunked": f"{FROM_BASE} --dest-compress-format zstd:chunked oci-archive:image.tar:{NAME}",
    "buildah-oci": f"{BUILDAH} c oci-archive:image.tar:{NAME}",
    "buildah-docker": f"{BUILDAH} --format docker c docker-archive:image.tar:{NAME}",
    "buildah-squashed": f"{BUILDAH} --squash c oci-archive:image.tar:{NAME}",
    "umoci": f"""{FROM_BASE} oci:layout:1; umoci unpack --image layout:1 bundle; (cd bundle/rootfs; sh ../../changes)
        umoci repack --image layout:1 bundle; umoci insert --image layout:1 --opaque bundle/rootfs/moved /emptied
        tar -C layout -cf image.tar .""",
    "ko": f"""mkdir -p kodata/a; cp changes kodata/a; echo 'module example.test/made' >go.mod
        echo 'package main; func main() {{}}' >main.go
        KO_DEFAULTBASEIMAGE={BASE} KO_DOCKER_REPO=localhost:5000 ko build --push=false --sbom=none --tarball image.tar .""",  # noqa: E501
    # kaniko builds in its own root directory, so it must never see the machine's
    "kaniko": f"""mkdir -p root/kaniko root/proc root/dev root/etc; cp bin/kaniko changes root/kaniko; mknod root/dev/null c 1 3
        echo '127.0.0.1 localhost' >root/etc/hosts
        printf 'FROM {BASE}\\nCOPY --chown=4:5 changes /a/b/\\nRUN sh /a/b/changes' >root/kaniko/Dockerfile
        env -i $(which unshare) --pid --fork --mount-proc --root=root /kaniko/kaniko --force --insecure-pull --no-push \\
            -c /kaniko -f /kaniko/Dockerfile -d {NAME} --tar-path /kaniko/image.tar
        mv root/kaniko/image.tar .""",  # noqa: E501
}


def layer(*entries, form=tarfile.PAX_FORMAT, **options) -> bytes:
    """Each entry is a name, or a name and fields; directories end in a slash."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=form, **options) as tar:
        for name, fields in ((one, {}) if isinstance(one, str) else one for one in entries):
            info, kind = tarfile.TarInfo(name), tarfile.DIRTYPE if name.endswith("/") else tarfile.REGTYPE
            data = fields.pop("data", b"" if ".wh." in name else os.fsencode(name))
            for key, value in ({"type": kind, "mode": 0o755, "mtime": 10**9} | fields).items():
                setattr(info, key, value)
            info.size = len(data) if info.isreg() else 0
            tar.addfile(info, io.BytesIO(data))
        return buffer.getvalue() + bytes(1024)  # as Go ends it: for zstd:chunked, skopeo 1.9 drops what follows


def symlink(target: str) -> dict:
    return {"type": tarfile.SYMTYPE, "linkname": target}


def xattr(name: str, value: str) -> dict:
    return {"pax_headers": {f"SCHILY.xattr.{name}": value}}


def base_layer() -> bytes:
    commands = ("sh", "rm", "mkdir", "cp", "mv", "chmod", "ln", "chown", "touch", "dd")
    suid, long = {"mode": 0o6755, "uid": 1000, "gid": 2000}, "zoo/deep/" + "d" * 150
    return layer(
        *("bin/", "gone/", "gone/f", "emptied/", "emptied/old", "becomes-file/", "becomes-directory"),
        ("bin/busybox", {"data": Path("/bin/busybox").read_bytes()}),
        *((f"bin/{name}", symlink("busybox")) for name in commands),
        ("tmp/", {"mode": 0o1777}),
        ("zoo/", {"mode": 0o2775, "gid": 50} | xattr("user.kind", "directory")),
        *("zoo/deep/", f"{long}/", f"{long}/{'f' * 200}", "zoo/grüße 世界"),
        ("zoo/empty", {"data": b"", "mode": 0, "pax_headers": {"mtime": "1234567890.123456789"}}),
        ("zoo/suid", suid),
        ("zoo/suid-too", suid | {"type": tarfile.LNKTYPE, "linkname": "zoo/suid"}),
        ("zoo/ping", xattr("security.capability", NET_RAW)),
        ("zoo/dangling", symlink("/no/" + "where" * 30)),
        ("zoo/pipe", {"type": tarfile.FIFOTYPE}),
        ("zoo/null", {"type": tarfile.CHRTYPE, "devmajor": 1, "devminor": 3, "mode": 0o666}),
        *("run/", "var/", ("var/run", symlink("/run"))),
    )


ODD_LAYERS = {
    "implied-parents": layer("tmp/f", "zoo/deep/f", "new/er/f"),
    "implied-below-setgid": layer(("shared/", {"mode": 0o2775, "gid": 7}), "shared/implied/f"),
    "parent-is-a-lower-link": layer("var/run/f"),
    "parent-is-an-own-link": layer("real/", ("way", symlink("/real")), "way/f", "way/d/"),
    "whiteouts": layer(".wh.gone", "emptied/", "emptied/new", "emptied/.wh..wh..opq", "zoo/.wh.suid"),
    "repeated": layer(("d/", {"mtime": 1}), "d/f", ("d/", {"mtime": 2, "mode": 0o700}), "f", "f/", "zoo/f", "zoo"),
    "times": layer(*((str(time), {"mtime": time}) for time in (-62135596800, -1.5, 0, 1.25, 1 << 40))),
    "names": layer(("./", {"mode": 0o700}), "/absolute", "./a//b/../c", "latin-\udce9", form=tarfile.GNU_FORMAT),
    "global-header": layer("f", pax_headers={"comment": "git archive", "uid": "5"}),
    "attributes": layer(
        "zoo/",
        ("trusted", xattr("trusted.a", "1")),
        ("apple", xattr("com.apple.provenance", "1")),
        ("labelled", symlink("f") | xattr("security.label", "1")),
        ("noted", symlink("f") | xattr("user.note", "1")),
    ),
}


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """Runs a script in a directory, beside containerd and a registry that has the base."""
    home, programs = tmp_path_factory.mktemp("t"), {name: peer(name) for name in ("containerd", "ctr", "skopeo")}
    (home / "config.toml").write_text(CONTAINERD.format(home))
    (home / "config.json").write_text("{}")
    write_archive(home / "base.tar", [base_layer()], name=BASE, config={"Env": ["PATH=/bin"]})

    def run(directory: Path, script: str, builder: str = "skopeo") -> str:
        (directory / "bin").mkdir(exist_ok=True)
        for name, place in (programs | {builder: peer(builder)}).items():
            if not (directory / "bin" / name).exists():
                (directory / "bin" / name).symlink_to(place)
        env = os.environ | {"PATH": f"{directory}/bin:{os.environ['PATH']}", "CONTAINERD_ADDRESS": f"{home}/c.sock"}
        env |= {"CONTAINERD_NAMESPACE": directory.name.replace("_", ""), "DOCKER_CONFIG": str(home)}
        return subprocess.check_output([*prefix, "sh", "-ec", script], cwd=directory, env=env, text=True)

    with network_namespace() as prefix, (home / "log").open("a") as log:
        registry = [sys.executable, "-m", "sextant", "run", "registry", f"--directory={home}/registry"]
        commands = ([programs["containerd"], "--config", home / "config.toml"], registry)
        servers = [subprocess.Popen([*prefix, *one], stderr=log) for one in commands]
        try:
            until(lambda: all(word in (home / "log").read_text() for word in ("booted", "ready: ")), 120)
            run(home, f"skopeo --insecure-policy copy --dest-tls-verify=false oci-archive:base.tar docker://{BASE}")
            yield run
        finally:
            for server in servers:
                server.terminate()
                server.wait()


def attributes(root: Path, since: int) -> dict[tuple[str, str], object]:
    """By path and attribute. A directory that no layer describes may have the time of unpacking, which is left out."""
    found, names = {}, {}
    for path in sorted([root, *root.rglob("*")]):
        status, name = path.lstat(), str(path.relative_to(root))
        own = {
            "mode": stat.filemode(status.st_mode),
            "owner": (status.st_uid, status.st_gid),
            "device": status.st_rdev,
            "xattrs": {
                key: os.getxattr(path, key, follow_symlinks=False) for key in os.listxattr(path, follow_symlinks=False)
            },
            "time": None if stat.S_ISDIR(status.st_mode) and status.st_mtime_ns >= since else status.st_mtime_ns,
        }
        if stat.S_ISREG(status.st_mode):
            own["content"] = hashlib.sha256(path.read_bytes()).hexdigest()
            own["first name"] = names.setdefault((status.st_dev, status.st_ino), name)
        elif stat.S_ISLNK(status.st_mode):
            own["target"] = os.readlink(path)  # noqa: PTH115 - as it is written
        found |= {(name, key): value for key, value in own.items()}
    return found


async def compare(archive: Path, directory: Path, run) -> None:
    (directory / "theirs").mkdir()
    since = (directory / "theirs").stat().st_mtime_ns
    run(
        directory,
        f"ctr images import --digests '{archive}'; ctr images mount --rw $(ctr images ls -q | head -1) $PWD/theirs",
    )
    try:
        theirs = attributes(directory / "theirs", since)
    finally:
        run(directory, "umount theirs")
    assert any(key == "content" for _, key in theirs)
    content, records = ContentStore(directory / "content"), RecordStore(directory / "images", is_durable=False)
    digest, _ = import_archive(archive, content, host_platform())[0]
    for use_overlay in (True, False):
        snapshots = Snapshotter(directory / "snapshots", use_overlay=use_overlay)
        images = ImageStore(records, content, snapshots, host_platform())
        try:
            ours = attributes(snapshots.prepare("c", await images.unpack(images.describe(digest))), since)
        finally:
            snapshots.remove("c")
        assert ours.keys() == theirs.keys()
        assert {key: (ours[key], value) for key, value in theirs.items() if value not in (None, ours[key])} == {}


@pytest.mark.parametrize("recipe", RECIPES)
async def test_built(recipe, run, tmp_path):
    (tmp_path / "changes").write_text(CHANGES)
    run(tmp_path, RECIPES[recipe], recipe.partition("-")[0])
    await compare(tmp_path / "image.tar", tmp_path, run)


@pytest.mark.parametrize("name", ODD_LAYERS)
async def test_odd(name, run, tmp_path):
    write_archive(tmp_path / "image.tar", [base_layer(), ODD_LAYERS[name]], name=NAME, config={})
    await compare(tmp_path / "image.tar", tmp_path, run)


@pytest.mark.skipif(not shared_files("images", "*.tar"), reason="image archives absent: set SEXTANT_SHARED_DATA")
@pytest.mark.parametrize("archive", shared_files("images", "*.tar"), ids=lambda path: path.name)
async def test_given(archive, run, tmp_path):
    await compare(archive, tmp_path, run)
