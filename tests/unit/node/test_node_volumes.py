"""Volumes: atomic sets of files, parts of volumes, types of host paths, tokens, and what removal must not touch."""

import base64
import ctypes
import os
import socket
import threading
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._systems.kubernetes.node.lifecycle.userns import FIRST, UserNamespaces
from sextant._systems.kubernetes.node.volumes.atomic_writer import (
    PayloadFile,
    PayloadPathError,
    check_path,
    make_mount_point,
    write_payload,
)
from sextant._systems.kubernetes.node.volumes.manager import VolumeManager, container_mounts, unmount_below
from sextant._systems.kubernetes.node.volumes.sources import Context, VolumeSourceError
from sextant._systems.kubernetes.node.volumes.subpath import SubPathError, bind, open_beneath


class Objects:
    """The objects of a namespace, and tokens that say whom they are for."""

    def __init__(self, **objects: dict[str, Any]) -> None:
        self.objects = objects

    async def get(self, kind: str, namespace: str, name: str) -> dict[str, Any] | None:
        assert namespace == ("" if kind == "ClusterTrustBundle" else "d")
        return self.objects.get(f"{kind}_{name}")

    async def trust_bundles(self) -> list[dict[str, Any]]:
        return [one for name, one in self.objects.items() if name.startswith("ClusterTrustBundle_")]

    async def certificate(self, pod: Any, node: Any, place: tuple[str, int]) -> tuple[bytes, bytes]:
        return f"key {place[0]} {place[1]}\n".encode(), b"chain\n"

    async def token(self, pod: Any, audience: str, seconds: int) -> str:
        return f"{pod['metadata']['name']}|{audience}|{seconds}"


def pod_with(*volumes: dict[str, Any], **spec: Any) -> dict[str, Any]:
    metadata = {"name": "p", "namespace": "d", "uid": "u1", "labels": {"b": "2", "a": "1"}, "annotations": {"x": 'q"'}}
    main = {"name": "main", "resources": {"limits": {"cpu": "1500m"}, "requests": {"memory": "1Mi"}}}
    main["volumeMounts"] = [{"name": volume["name"], "mountPath": f"/{volume['name']}"} for volume in volumes]
    return {"metadata": metadata, "spec": {"containers": [main], "volumes": list(volumes), **spec}}


async def make(tmp_path: Path, pod: dict[str, Any], **objects: Any) -> dict[str, Path]:
    manager = VolumeManager(tmp_path / "pods")
    return await manager.make(Context(pod, {"metadata": {"name": "n"}}, Objects(**objects)))


# ------------------------------------------------------------------------------------------------------------- payloads
def read_set(place: Path) -> tuple[bytes, bytes]:
    """Both files of one and the same set: the directory is opened once."""
    directory = os.open(place, os.O_RDONLY)
    try:
        found = []
        for name in ("a", "deep/b"):
            descriptor = os.open(name, os.O_RDONLY, dir_fd=directory)
            found.append(os.read(descriptor, 1000))
            os.close(descriptor)
    finally:
        os.close(directory)
    return found[0], found[1]


@pytest.mark.slow
def test_a_reader_never_sees_half_a_set(tmp_path: Path) -> None:
    """A thread reads both files through ``..data`` while they change together; it must see them equal, always."""
    target = tmp_path / "v"
    write_payload(target, {name: PayloadFile(b"0", 0o644) for name in ("a", "deep/b")})
    stop, torn, reads = threading.Event(), list[tuple[bytes, bytes]](), [0]

    def read() -> None:
        while not stop.is_set():
            try:
                first, second = read_set(target / "..data")
            except FileNotFoundError:
                continue  # the old set has been removed: the reader opens again
            reads[0] += 1
            if first != second:
                torn.append((first, second))

    thread = threading.Thread(target=read)
    thread.start()
    number = 0
    while (number := number + 1) < 200 or (reads[0] <= 10 and thread.is_alive()):
        data = str(number).encode() * 100
        assert write_payload(target, {name: PayloadFile(data, 0o644) for name in ("a", "deep/b")})
    stop.set()
    thread.join()
    assert not torn
    assert reads[0] > 10


def test_an_unchanged_set_is_not_written(tmp_path: Path) -> None:
    files = {"a": PayloadFile(b"1", 0o600)}
    assert write_payload(tmp_path / "v", files)
    before = (tmp_path / "v" / "..data").readlink()
    assert not write_payload(tmp_path / "v", files)
    assert (tmp_path / "v" / "..data").readlink() == before


def test_names_come_and_go_and_nothing_is_left_behind(tmp_path: Path) -> None:
    target = tmp_path / "v"
    write_payload(target, {"a": PayloadFile(b"1", 0o644), "old": PayloadFile(b"2", 0o600)})
    (target / "..crashed").mkdir()
    write_payload(target, {"a": PayloadFile(b"1", 0o644), "new/x": PayloadFile(b"3", 0o640)})
    assert sorted(path.name for path in target.iterdir() if not path.name.startswith("..")) == ["a", "new"]
    assert (target / "new" / "x").read_bytes() == b"3"
    assert (target / "new" / "x").stat().st_mode & 0o777 == 0o640
    assert len([path for path in target.iterdir() if path.name.startswith("..")]) == 2


@pytest.mark.parametrize("path", ["", "/a", "../a", "a/../b", "..a", ".."])
def test_paths_that_leave_the_volume_are_refused(path: str) -> None:
    with pytest.raises(PayloadPathError):
        check_path(path)


@pytest.mark.parametrize("path", ["a", "a/b", ".hidden", "a..b", "a/..b"])
def test_paths_inside_are_fine(path: str) -> None:
    check_path(path)


# -------------------------------------------------------------------------------------------------------------- sources
async def test_config_maps_and_secrets(tmp_path: Path) -> None:
    config = {"data": {"a": "1", "b": "2"}, "binaryData": {"c": base64.b64encode(b"\xff").decode()}}
    secret = {"data": {"k": base64.b64encode(b"s").decode()}}
    volumes = (
        {"name": "all", "configMap": {"name": "c"}},
        {"name": "some", "configMap": {"name": "c", "items": [{"key": "a", "path": "x/y", "mode": 0o400}]}},
        {"name": "secret", "secret": {"secretName": "s", "defaultMode": 0o440}},
        {"name": "none", "secret": {"secretName": "missing", "optional": True}},
    )
    paths = await make(tmp_path, pod_with(*volumes), ConfigMap_c=config, Secret_s=secret)
    assert {path.name: path.read_bytes() for path in paths["all"].iterdir() if path.name[0] != "."} == {
        "a": b"1",
        "b": b"2",
        "c": b"\xff",
    }
    assert (paths["some"] / "x" / "y").stat().st_mode & 0o777 == 0o400
    assert (paths["secret"] / "k").stat().st_mode & 0o777 == 0o440
    assert paths["none"].is_dir()


@pytest.mark.parametrize(
    ("volume", "text"),
    [
        ({"configMap": {"name": "gone"}}, 'for volume "v" : configmap "gone" not found'),
        ({"secret": {"secretName": "gone"}}, 'for volume "v" : secret "gone" not found'),
        (
            {"configMap": {"name": "c", "items": [{"key": "no", "path": "p"}]}},
            'for volume "v" : references non-existent configmap key: no',
        ),
        ({"configMap": {"name": "c", "items": [{"key": "a", "path": "../p"}]}}, "must be relative"),
        ({"fc": {"lun": 1}}, "type 'fc' is not supported"),
    ],
)
async def test_what_is_missing_is_named(tmp_path: Path, volume: dict[str, Any], text: str) -> None:
    with pytest.raises(VolumeSourceError) as caught:
        await make(tmp_path, pod_with({"name": "v", **volume}), ConfigMap_c={"data": {"a": "1"}})
    assert text in str(caught.value)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives files away")
async def test_an_annotation_names_the_owner_of_a_volumes_files(tmp_path: Path) -> None:
    source = {"secretName": "s", "defaultMode": 0o400}
    pod = pod_with({"name": "given", "secret": source}, {"name": "other", "secret": source})
    pod["metadata"]["annotations"] = {"sextant.dev/file-owners": "given=1:2"}
    made = await make(tmp_path, pod, Secret_s={"data": {"key": "eA=="}})
    found = [(made[name] / "key").stat() for name in ("given", "other")]
    assert [(one.st_uid, one.st_gid, one.st_mode & 0o777) for one in found] == [(1, 2, 0o400), (0, 0, 0o400)]
    pod["metadata"]["annotations"] = {"sextant.dev/file-owners": "given=me"}
    with pytest.raises(VolumeSourceError, match="'given=me' is not VOLUME=UID:GID"):
        await make(tmp_path, pod, Secret_s={"data": {"key": "eA=="}})


async def test_the_downward_api(tmp_path: Path) -> None:
    items = [
        {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}},
        {"path": "annotations", "fieldRef": {"fieldPath": "metadata.annotations"}},
        {"path": "one", "fieldRef": {"fieldPath": "metadata.labels['b']"}},
        {"path": "cpu", "resourceFieldRef": {"containerName": "main", "resource": "limits.cpu"}},
        {"path": "ki", "resourceFieldRef": {"containerName": "main", "resource": "requests.memory", "divisor": "1Ki"}},
    ]
    paths = await make(tmp_path, pod_with({"name": "v", "downwardAPI": {"items": items}}))
    found = {path.name: path.read_text() for path in paths["v"].iterdir() if path.name[0] != "."}
    assert found == {"labels": 'a="1"\nb="2"', "annotations": 'x="q\\""', "one": "2", "cpu": "2", "ki": "1024"}


TOKEN = {"name": "v", "projected": {"sources": [{"serviceAccountToken": {"path": "token", "audience": "vault"}}]}}


@pytest.mark.parametrize(
    ("spec", "mode", "owner", "group"),
    [
        ({}, 0o644, 0, 0),
        ({"securityContext": {"fsGroup": 77}}, 0o640, 0, 77),
        ({"securityContext": {"runAsUser": 55}}, 0o600, 55, 0),
        ({"securityContext": {"runAsUser": 55, "fsGroup": 77}}, 0o640, 55, 77),
    ],
)
@pytest.mark.root
async def test_a_token_is_readable_by_those_who_need_it(
    tmp_path: Path, spec: dict[str, Any], mode: int, owner: int, group: int
) -> None:
    paths = await make(tmp_path, pod_with(TOKEN, **spec))
    found = (paths["v"] / "token").stat()
    assert (paths["v"] / "token").read_text() == "p|vault|3607"
    assert (found.st_mode & 0o777, found.st_uid, found.st_gid) == (mode, owner, group)


# ------------------------------------------------------------------------------------------ emptyDir, hostPath, removal
@pytest.mark.root
async def test_empty_directories(tmp_path: Path) -> None:
    memory = {"name": "m", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}
    pod = pod_with({"name": "e", "emptyDir": {}}, memory, securityContext={"fsGroup": 77})
    manager = VolumeManager(tmp_path / "pods")
    context = Context(pod, {}, Objects())
    paths = await manager.make(context)
    try:
        assert paths["e"].stat().st_mode & 0o7777 == 0o2777
        assert paths["e"].stat().st_gid == 77
        assert paths["m"].is_mount()
        assert paths["m"].stat().st_mode & 0o7777 == 0o3777
        assert os.statvfs(paths["m"]).f_blocks * os.statvfs(paths["m"]).f_frsize == 1 << 20
        (paths["e"] / "kept").write_text("x")
        assert await manager.make(context) == paths
        assert (paths["e"] / "kept").exists()
    finally:
        await manager.remove("u1")
    assert not (tmp_path / "pods" / "u1").exists()
    assert str(tmp_path) not in Path("/proc/self/mounts").read_text()


async def test_removal_follows_no_link(tmp_path: Path) -> None:
    precious = tmp_path / "precious"
    precious.mkdir()
    (precious / "file").write_text("x")
    paths = await make(tmp_path, pod_with({"name": "e", "emptyDir": {}}))
    (paths["e"] / "link").symlink_to(precious)
    (paths["e"] / "up").symlink_to("../../../../precious")
    manager = VolumeManager(tmp_path / "pods")
    assert manager.known_uids() == {"u1"}
    await manager.remove("u1")
    await manager.remove("u1")
    assert (precious / "file").read_text() == "x"
    assert manager.known_uids() == set()


@pytest.mark.parametrize(
    ("kind", "name", "is_fine"),
    [
        ("", "missing", True),
        ("Directory", "dir", True),
        ("Directory", "file", False),
        ("Directory", "missing", False),
        ("DirectoryOrCreate", "new", True),
        ("DirectoryOrCreate", "file", False),
        ("File", "file", True),
        ("File", "dir", False),
        ("FileOrCreate", "fresh", True),
        ("FileOrCreate", "no/where", False),
        ("Socket", "socket", True),
        ("Socket", "file", False),
        ("CharDevice", "file", False),
        ("BlockDevice", "file", False),
    ],
)
async def test_types_of_host_paths(tmp_path: Path, kind: str, name: str, is_fine: bool) -> None:
    host = tmp_path / "host"
    (host / "dir").mkdir(parents=True)
    (host / "file").write_text("x")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(host / "socket"))
        volume = {"name": "v", "hostPath": {"path": str(host / name), "type": kind}}
        if is_fine:
            assert (await make(tmp_path, pod_with(volume)))["v"] == host / name
            assert kind != "FileOrCreate" or (host / name).is_file()
            assert kind != "DirectoryOrCreate" or (host / name).is_dir()
        else:
            with pytest.raises(VolumeSourceError, match='for volume "v"'):
                await make(tmp_path, pod_with(volume))


async def test_a_host_file_that_exists_is_left_as_it_is(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.touch()
    os.utime(file, (1, 1))
    await make(tmp_path, pod_with({"name": "v", "hostPath": {"path": str(file), "type": "FileOrCreate"}}))
    assert file.stat().st_mtime == 1


# -------------------------------------------------------------------------------------------------------------- subPath
def opened(volume: Path, sub: str) -> str:
    descriptor = open_beneath(volume, sub)
    try:
        return str(Path(f"/proc/self/fd/{descriptor}").readlink())
    finally:
        os.close(descriptor)


def test_a_new_part_is_as_open_as_its_volume(tmp_path: Path) -> None:
    tmp_path.chmod(0o777)
    assert Path(opened(tmp_path, "new/deep")).stat().st_mode == tmp_path.stat().st_mode


def test_a_part_is_made_when_missing_and_links_inside_are_followed(tmp_path: Path) -> None:
    volume = tmp_path / "v"
    (volume / "real").mkdir(parents=True)
    (volume / "link").symlink_to("real")
    (volume / "real" / "file").write_text("x")
    assert opened(volume, "new/deep") == f"{volume}/new/deep"
    assert opened(volume, "link/file") == f"{volume}/real/file"
    assert opened(volume, "link/made") == f"{volume}/real/made"


@pytest.mark.parametrize("sub", ["/etc", "../x", "a/../../x"])
def test_a_part_must_be_named_from_within(tmp_path: Path, sub: str) -> None:
    with pytest.raises(SubPathError, match="must be relative"):
        open_beneath(tmp_path, sub)


@pytest.mark.parametrize("target", ["/etc", "..", "../outside", "/proc/self/root"])
def test_links_that_lead_out_are_refused(tmp_path: Path, target: str) -> None:
    (tmp_path / "outside").mkdir()
    (tmp_path / "v").mkdir()
    (tmp_path / "v" / "evil").symlink_to(target)
    with pytest.raises(SubPathError, match="leads out of its volume"):
        open_beneath(tmp_path / "v", "evil/x")
    with pytest.raises(SubPathError, match="leads out of its volume"):
        open_beneath(tmp_path / "v", "evil")


@pytest.mark.slow
def test_a_link_swapped_in_meanwhile_gains_nothing(tmp_path: Path) -> None:
    """A writer swaps a directory for a link out of the volume, again and again; what is opened is always inside."""
    volume, outside = tmp_path / "v", tmp_path / "outside"
    (volume / "d").mkdir(parents=True)
    (outside / "x").mkdir(parents=True)
    (volume / "evil").symlink_to(outside)
    stop = threading.Event()
    libc = ctypes.CDLL(None)
    here, exchange = -100, 2

    def swap() -> None:
        while not stop.is_set():
            libc.renameat2(here, bytes(volume / "d"), here, bytes(volume / "evil"), exchange)

    thread = threading.Thread(target=swap)
    thread.start()
    inside = refused = 0
    try:
        while inside + refused < 3000 or not (inside and refused):  # the writer may get no processor for a while
            try:
                place = opened(volume, "d/x")
            except SubPathError:
                refused += 1
                continue
            assert place.startswith(f"{volume}/"), place
            inside += 1
    finally:
        stop.set()
        thread.join()
    assert inside
    assert refused


@pytest.mark.root
def test_a_part_is_mounted_again_below_a_name_with_a_space(tmp_path: Path) -> None:
    (tmp_path / "v").mkdir()
    try:
        for part in ("first", "second"):
            assert bind(tmp_path / "v", part, tmp_path / "my data" / "0").samefile(tmp_path / "v" / part)
    finally:
        unmount_below(tmp_path)


@pytest.mark.root
async def test_a_mounted_part_stays_what_it_was(tmp_path: Path) -> None:
    paths = await make(tmp_path, pod_with({"name": "e", "emptyDir": {}}))
    (paths["e"] / "part").mkdir()
    (paths["e"] / "part" / "mine").write_text("x")
    wanted = {"name": "main", "volumeMounts": [{"name": "e", "mountPath": "/x", "subPathExpr": "$(DIR)"}]}
    manager = VolumeManager(tmp_path / "pods")
    try:
        (found,) = container_mounts(wanted, paths, {"DIR": "part"}, manager.pod_dir("u1"), 0)
        (paths["e"] / "part").rename(paths["e"] / "moved")
        (paths["e"] / "part").symlink_to("/etc")
        assert [path.name for path in Path(found["hostPath"]).iterdir()] == ["mine"]
        with pytest.raises(VolumeSourceError, match="leads out of its volume"):
            container_mounts(wanted, paths, {"DIR": "part"}, manager.pod_dir("u1"), 1)
        with pytest.raises(VolumeSourceError, match="missing value for a variable"):
            container_mounts(wanted, paths, {}, manager.pod_dir("u1"), 1)
    finally:
        await manager.remove("u1")
    assert (tmp_path / "pods").exists()
    assert not (tmp_path / "pods" / "u1").exists()


def test_the_termination_message_has_a_file_of_its_own_for_each_run(tmp_path: Path) -> None:
    container = {"name": "main", "terminationMessagePath": "/dev/termination-log"}
    places = [container_mounts(container, {}, {}, tmp_path, attempt)[0]["hostPath"] for attempt in (0, 1)]
    assert places[0] != places[1]
    assert all(Path(place).stat().st_mode & 0o777 == 0o666 for place in places)


@pytest.mark.slow
@given(st.dictionaries(st.sampled_from(["a", "b", "c/d", "c/e"]), st.binary(max_size=5), max_size=4).map(dict))
def test_a_volume_holds_exactly_what_it_was_given(
    tmp_path_factory: pytest.TempPathFactory, files: dict[str, bytes]
) -> None:
    target = tmp_path_factory.mktemp("v")
    write_payload(target, {"old": PayloadFile(b"", 0o644)})
    write_payload(target, {name: PayloadFile(data, 0o644) for name, data in files.items()})
    data = target / "..data"
    found = {str(path.relative_to(data)): path.read_bytes() for path in data.rglob("*") if path.is_file()}
    assert found == files
    assert all((target / name).read_bytes() == content for name, content in files.items())


def modes(place: Path) -> dict[str, int]:
    return {path.name: path.stat().st_mode & 0o777 for path in place.iterdir() if not path.name.startswith("..")}


async def test_the_mode_of_a_projected_volume_counts_for_all_its_sources(tmp_path: Path) -> None:
    sources = [
        {"configMap": {"name": "c"}},
        {"secret": {"name": "s", "items": [{"key": "k", "path": "own", "mode": 0o444}]}},
        {"downwardAPI": {"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
    ]
    pod = pod_with({"name": "v", "projected": {"defaultMode": 0o400, "sources": sources}})
    found = await make(tmp_path, pod, ConfigMap_c={"data": {"a": "1"}}, Secret_s={"data": {"k": "eA=="}})
    assert modes(found["v"]) == {"a": 0o400, "own": 0o444, "labels": 0o400}


def bundle(signer: str, *bodies: str, **labels: str) -> dict[str, Any]:
    text = "noise\n".join(
        f"-----BEGIN CERTIFICATE-----\n{base64.b64encode(body.encode()).decode()}\n-----END CERTIFICATE-----\n"
        for body in bodies
    )
    return {"metadata": {"labels": labels}, "spec": {"signerName": signer, "trustBundle": text}}


@pytest.mark.parametrize(
    ("wanted", "found"),
    [
        ({"name": "one"}, ["a", "b"]),
        ({"name": "none", "optional": True}, []),
        ({"signerName": "x/y", "labelSelector": {}}, ["a", "b", "c"]),
        ({"signerName": "x/y", "labelSelector": {"matchLabels": {"live": "yes"}}}, ["b", "c"]),
        ({"signerName": "x/y", "optional": True}, []),
        ({"name": "none"}, 'clustertrustbundle.certificates.k8s.io "none" not found'),
        ({"signerName": "x/z", "labelSelector": {}}, "matched zero ClusterTrustBundles"),
        ({}, "requires either name or signerName"),
    ],
)
async def test_trust_anchors(tmp_path: Path, wanted: dict[str, Any], found: list[str] | str) -> None:
    """Each once, in a form that every library reads."""
    objects = {
        "ClusterTrustBundle_one": bundle("x/y", "a", "b", "a"),
        "ClusterTrustBundle_two": bundle("x/y", "b", "c", live="yes"),
        "ClusterTrustBundle_other": bundle("", "d"),
    }
    source = {"clusterTrustBundle": {"path": "ca.pem", **wanted}}
    pod = pod_with({"name": "v", "projected": {"defaultMode": 0o640, "sources": [source]}})
    if isinstance(found, str):
        with pytest.raises(VolumeSourceError, match=found):
            await make(tmp_path, pod, **objects)
        return
    text = ((await make(tmp_path, pod, **objects))["v"] / "ca.pem").read_text()
    assert [base64.b64decode(line).decode() for line in text.splitlines() if "-" not in line] == found


async def test_a_certificate_in_one_file_and_in_two(tmp_path: Path) -> None:
    paths = {"credentialBundlePath": "both", "keyPath": "key", "certificateChainPath": "chain"}
    sources = [{"downwardAPI": {}}, {"podCertificate": {"signerName": "x/y", "keyType": "ED25519", **paths}}]
    security = {"securityContext": {"fsGroup": 7}} if os.geteuid() == 0 else {}
    pod = pod_with({"name": "v", "projected": {"defaultMode": 0o644, "sources": sources}}, **security)
    place = (await make(tmp_path, pod))["v"]
    assert (place / "both").read_text() == "key v 1\nchain\n"
    assert ((place / "key").read_text(), (place / "chain").read_text()) == ("key v 1\n", "chain\n")
    assert set(modes(place).values()) == ({0o640} if security else {0o644})


async def test_a_failing_volume_does_not_keep_later_ones_from_being_refreshed(tmp_path: Path) -> None:
    pod = pod_with(*({"name": name, "configMap": {"name": name}} for name in ("missing", "present")))
    with pytest.raises(VolumeSourceError, match='failed for volume "missing"'):
        await make(tmp_path, pod, ConfigMap_present={"data": {"key": "new"}})
    assert (tmp_path / "pods/u1/volumes/kubernetes.io~configmap/present/key").read_text() == "new"


@pytest.mark.root
def test_a_sub_path_shows_the_files_of_a_directory_that_holds_a_mount_point(tmp_path: Path) -> None:
    volume = tmp_path / "volumes/config"
    write_payload(volume, {"app/conf": PayloadFile(b"x", 0o644)})
    make_mount_point(volume, "app/tls", is_file=False)
    container = {"name": "c", "volumeMounts": [{"name": "config", "mountPath": "/app", "subPath": "app"}]}
    try:
        (mount,) = container_mounts(container, {"config": volume}, {}, tmp_path, 0)
        assert Path(mount["hostPath"], "conf").read_text() == "x"
    finally:
        unmount_below(tmp_path)


@pytest.mark.root
@pytest.mark.parametrize(
    ("kernel", "host_users", "root_id", "is_idmapped"),
    [("6.1.0-37-amd64", True, 0, False), ("6.3.9", False, 0, True), ("6.1.0-37-amd64", False, FIRST, False)],
)
async def test_secrets_get_a_tmpfs_that_the_pod_can_read(
    tmp_path, monkeypatch, kernel, host_users, root_id, is_idmapped
):
    monkeypatch.setattr("platform.release", lambda: kernel)
    pod = pod_with({"name": "v", "secret": {"secretName": "s"}}, hostUsers=host_users, securityContext={"fsGroup": 7})
    manager = VolumeManager(tmp_path / "pods", has_real_pods=True, root_id=UserNamespaces(tmp_path / "pods").root_id)
    try:
        for value in ("b3Blbg==", "c2h1dA=="):
            paths = await manager.make(Context(pod, {}, Objects(Secret_s={"data": {"key": value}})))
            owners = {(path.stat().st_uid, path.stat().st_gid) for path in (paths["v"], *paths["v"].iterdir())}
            assert owners == {(root_id, root_id + 7)}
        assert paths["v"].is_mount()
        mount = {"hostPath": str(paths["v"])}
        config = {"mounts": [mount], "linux": {"securityContext": {"namespaceOptions": {}}}}
        UserNamespaces(tmp_path / "pods").applied(pod, config)
        assert ("uidMappings" in mount) == is_idmapped
    finally:
        await manager.release(pod)
    assert not paths["v"].exists()
