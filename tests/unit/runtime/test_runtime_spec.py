"""The OCI spec that a CRI config becomes."""

import os
import signal
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from sextant._systems.containers.runtime.crun.mounts import with_propagation
from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.pods.containers import stop_signal_number
from sextant._systems.containers.runtime.spec import capabilities, mounts
from sextant._systems.containers.runtime.spec.mounts import PodFiles
from sextant._systems.containers.runtime.spec.oci_spec import HostLimits, SpecInput, build_spec, command, oci_resources
from sextant._systems.containers.runtime.spec.users import User, resolve_user

ALL = frozenset(capabilities.ALL)
PINS = {"net": "/pins/net", "ipc": "/pins/ipc", "uts": "/pins/uts"}


def given(
    config: dict[str, Any], *, sandbox: dict[str, Any] | None = None, clamps: HostLimits | None = None, **fields: Any
) -> SpecInput:
    values: dict[str, Any] = {
        "config": {"command": ["/bin/app"], **config},
        "sandbox_config": sandbox or {},
        "image_process": {"Env": ["PATH=/img", "A=image"], "WorkingDir": "/work"},
        "user": User(7, 8, (8, 9)),
        "rootfs": Path("/rootfs"),
        "cgroups_path": "/kubepods/pod/c",
        "namespaces": PINS,
        "hostname": "pod-1",
        "files": PodFiles("/s/hostname", "/s/hosts", "/s/resolv.conf", "/s/shm"),
        "clamps": clamps or HostLimits(ALL),
    }
    return SpecInput(**{**values, **fields})


def context(**fields: Any) -> dict[str, Any]:
    return {"linux": {"securityContext": {"namespaceOptions": {"pid": "CONTAINER"}, **fields}}}


@pytest.mark.parametrize("privileged", [False, True])
def test_on_cgroup_v2_only_privileged_containers_see_the_hosts_cgroups(privileged: bool) -> None:
    config = context(privileged=privileged)
    config["linux"]["resources"] = {"unified": {"memory.oom.group": "1"}}
    linux = build_spec(given(config, sandbox=config, clamps=HostLimits(ALL, cgroup_version=2)))["linux"]
    assert ({"type": "cgroup"} in linux["namespaces"]) is not privileged
    assert linux["resources"]["unified"] == {"memory.oom.group": "1"}


def test_process_and_namespaces_of_a_plain_container() -> None:
    spec = build_spec(given({"envs": [{"key": "A", "value": "mine"}, {"key": "B"}], **context()}))
    process = spec["process"]
    assert process["args"] == ["/bin/app"]
    assert process["env"] == ["HOSTNAME=pod-1", "PATH=/img", "A=mine", "B="]
    assert (process["cwd"], process["user"]) == ("/work", {"uid": 7, "gid": 8, "additionalGids": [8, 9]})
    kinds = {entry["type"]: entry.get("path") for entry in spec["linux"]["namespaces"]}
    assert kinds == {"mount": None, "network": "/pins/net", "ipc": "/pins/ipc", "uts": "/pins/uts", "pid": None}
    assert spec["linux"]["cgroupsPath"] == "/kubepods/pod/c"
    assert "/proc/kcore" in spec["linux"]["maskedPaths"]
    assert "seccomp" not in spec["linux"]
    assert spec["process"]["capabilities"]["bounding"] == capabilities.resolve([], [], privileged=False, available=ALL)


@pytest.mark.parametrize(
    ("config", "image", "expected"),
    [
        ({}, {"Entrypoint": ["e"], "Cmd": ["c"]}, ["e", "c"]),
        ({}, {"Entrypoint": [""], "Cmd": ["c"]}, ["c"]),
        ({"args": ["a"]}, {"Entrypoint": ["e"], "Cmd": ["c"]}, ["e", "a"]),
        ({"command": ["x"]}, {"Entrypoint": ["e"], "Cmd": ["c"]}, ["x"]),
        ({"command": ["x"], "args": ["a"]}, {"Cmd": ["c"]}, ["x", "a"]),
    ],
)
def test_command_and_args_join_as_in_kubernetes(
    config: dict[str, Any], image: dict[str, Any], expected: list[str]
) -> None:
    assert command(config, image) == expected
    with pytest.raises(InvalidArgumentError, match="no command specified"):
        command({}, {})


def test_without_control_groups_nothing_asks_for_one() -> None:
    config = {"linux": {"resources": {"memoryLimitInBytes": 1 << 20}, **context()["linux"]}}
    linux = build_spec(given(config, clamps=HostLimits(ALL, cgroup_version=0)))["linux"]
    assert linux.keys().isdisjoint({"cgroupsPath", "resources"})


def test_clamps_hold() -> None:
    clamps = HostLimits(ALL - {"SYS_ADMIN"}, oom_score_adj_minimum=0, has_seccomp=False)
    config = context(capabilities={"addCapabilities": ["SYS_ADMIN", "NET_ADMIN"]})
    config["linux"]["resources"] = {"oomScoreAdj": -997}
    spec = build_spec(given(config, clamps=clamps))
    assert spec["process"]["oomScoreAdj"] == 0
    assert "CAP_SYS_ADMIN" not in spec["process"]["capabilities"]["bounding"]
    assert "CAP_NET_ADMIN" in spec["process"]["capabilities"]["bounding"]
    assert "seccomp" not in spec["linux"]
    config["linux"]["resources"] = {"oomScoreAdj": 900}
    assert build_spec(given(config, clamps=clamps))["process"]["oomScoreAdj"] == 900


def test_capabilities_add_drop_and_all() -> None:
    def resolve(add: list[str], drop: list[str]) -> list[str]:
        return capabilities.resolve(add, drop, privileged=False, available=ALL)

    assert resolve([], ["ALL"]) == []
    assert resolve(["NET_BIND_SERVICE"], ["ALL"]) == ["CAP_NET_BIND_SERVICE"]
    assert "CAP_NET_RAW" not in resolve(["NET_RAW"], ["NET_RAW"])
    assert len(capabilities.resolve([], ["ALL"], privileged=True, available=ALL)) == len(ALL)
    assert len(resolve(["all"], [])) == len(ALL)
    assert "CAP_CHOWN" not in resolve(["ALL"], ["CAP_CHOWN"])
    with pytest.raises(InvalidArgumentError, match="NOT_ONE"):
        resolve(["NOT_ONE"], [])


def test_privileged_needs_a_privileged_sandbox() -> None:
    with pytest.raises(InvalidArgumentError, match="no privileged container allowed in sandbox"):
        build_spec(given(context(privileged=True)))
    sandbox = {"linux": {"securityContext": {"privileged": True}}}
    spec = build_spec(given(context(privileged=True), sandbox=sandbox))
    assert spec["linux"]["maskedPaths"] == []
    assert spec["linux"]["resources"]["devices"] == [{"allow": True, "access": "rwm"}]
    assert all("ro" not in mount["options"] for mount in spec["mounts"] if mount["destination"] == "/sys")


def test_the_default_seccomp_profile_follows_the_capabilities() -> None:
    def allowed(add: list[str]) -> set[str]:
        config = context(seccomp={"profileType": "RuntimeDefault"}, capabilities={"addCapabilities": add})
        rules = build_spec(given(config))["linux"]["seccomp"]["syscalls"]
        outright = [rule for rule in rules if rule["action"] == "SCMP_ACT_ALLOW" and "args" not in rule]
        return {name for rule in outright for name in rule["names"]}

    assert allowed([]).isdisjoint({"mount", "kexec_load", "reboot", "setns", "clone", "clone3", "socket"})
    assert "mount" in allowed(["SYS_ADMIN"])
    assert allowed(["ALL"]).isdisjoint({"kexec_load", "keyctl", "userfaultfd", "io_uring_setup"})
    for capability, call in (
        ("SYS_NICE", "mbind"),
        ("BPF", "bpf"),
        ("PERFMON", "perf_event_open"),
        ("SYSLOG", "syslog"),
    ):
        assert call not in allowed([])
        assert call in allowed([capability])
    with pytest.raises(InvalidArgumentError, match="seccomp profile"):
        build_spec(given(context(seccomp={"profileType": "Localhost", "localhostRef": "/no/such/file"})))
    with pytest.raises(InvalidArgumentError, match="apparmor is not supported on this node"):
        build_spec(given(context(apparmor={"profileType": "RuntimeDefault"})))


def test_a_requested_mount_replaces_a_default_one(tmp_path: Path) -> None:
    (tmp_path / "hosts").touch()
    (tmp_path / "real").mkdir()
    (tmp_path / "alias").symlink_to("real")
    requested = [
        {"containerPath": "/etc/hosts", "hostPath": str(tmp_path / "hosts")},
        {"containerPath": "/data/inner", "hostPath": str(tmp_path / "made"), "readonly": True},
        {"containerPath": "/data", "hostPath": str(tmp_path / "alias"), "propagation": "PROPAGATION_HOST_TO_CONTAINER"},
    ]
    spec = build_spec(given({"mounts": requested, **context()}))
    hosts = [mount for mount in spec["mounts"] if mount["destination"] == "/etc/hosts"]
    assert [mount["source"] for mount in hosts] == [str(tmp_path / "hosts")]
    order = [mount["destination"] for mount in spec["mounts"]]
    assert order.index("/data") < order.index("/data/inner")
    assert (tmp_path / "made").is_dir()
    data = next(mount for mount in spec["mounts"] if mount["destination"] == "/data")
    assert (data["source"], data["options"]) == (str(tmp_path / "real"), ["rbind", "rslave", "rw"])
    assert spec["linux"]["rootfsPropagation"] == "rslave"
    with pytest.raises(InvalidArgumentError, match="recursiveReadOnly needs readonly"):
        mounts.requested_mount({"containerPath": "/x", "hostPath": str(tmp_path), "recursiveReadOnly": True})


def test_zero_resources_mean_not_set() -> None:
    assert oci_resources({"cpuQuota": 0, "memoryLimitInBytes": "0", "oomScoreAdj": 5}) == {}
    assert oci_resources({"cpuShares": "10", "memoryLimitInBytes": 5}) == {
        "cpu": {"shares": 10},
        "memory": {"limit": 5},
    }


@pytest.mark.parametrize(
    ("name", "number"),
    [
        ("", 15),
        ("SIGQUIT", 3),
        ("usr1", 10),
        ("9", 9),
        ("SIGRTMIN+3", int(signal.SIGRTMIN) + 3),
        ("RUNTIME_DEFAULT", 15),
        ("SIGRTMINPLUS2", int(signal.SIGRTMIN) + 2),
    ],
)
def test_stop_signals_by_every_spelling(name: str, number: int) -> None:
    assert stop_signal_number(name) == number


def test_an_unknown_stop_signal_is_named() -> None:
    with pytest.raises(InvalidArgumentError, match="SIGNO"):
        stop_signal_number("SIGNO")


@pytest.fixture
def rootfs(tmp_path: Path) -> Path:
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc" / "passwd").write_text("root:x:0:0::/:\nweb:x:1001:1002::/:\n")
    (tmp_path / "etc" / "group").write_text("web:x:1002:\nextra:x:1003:other,web\nweb2:x:5:\n")
    return tmp_path


@pytest.mark.parametrize(
    ("asked", "expected"),
    [
        ({"image_user": ""}, User(0, 0, (0,))),
        ({"image_user": "web"}, User(1001, 1002, (1002, 1003))),
        ({"image_user": "1001"}, User(1001, 1002, (1002, 1003))),
        ({"image_user": "web:web2"}, User(1001, 5, (5, 1003))),
        ({"image_user": "4242:77"}, User(4242, 77, (77,))),
        ({"image_user": "web", "uid": 0}, User(0, 0, (0,))),
        ({"image_user": "web", "uid": 99, "gid": 98, "groups": [5, 98]}, User(99, 98, (98, 5))),
        ({"image_user": "", "username": "web", "groups": [7]}, User(1001, 1002, (1002, 7, 1003))),
    ],
)
def test_users_are_found_in_the_images_own_database(rootfs: Path, asked: dict[str, Any], expected: User) -> None:
    assert resolve_user(rootfs, **asked) == expected


def test_unknown_names_are_refused_and_links_stay_inside(rootfs: Path) -> None:
    with pytest.raises(InvalidArgumentError, match="unable to find user nosuch"):
        resolve_user(rootfs, image_user="nosuch")
    (rootfs / "etc" / "passwd").unlink()
    (rootfs / "etc" / "passwd").symlink_to("/etc/passwd")
    with pytest.raises(InvalidArgumentError, match="unable to find user daemon"):
        resolve_user(rootfs, image_user="daemon")


def test_odd_user_databases_are_refused(rootfs: Path) -> None:
    with pytest.raises(InvalidArgumentError, match="out of range"):
        resolve_user(rootfs, image_user=f"web:{1 << 32}")
    (rootfs / "etc/group").unlink()
    os.mkfifo(rootfs / "etc/group")
    with pytest.raises(InvalidArgumentError, match="not a regular file"):
        resolve_user(rootfs, image_user="web")


def test_ambient_capabilities_are_in_every_set() -> None:
    config = context(capabilities={"dropCapabilities": ["ALL"], "addAmbientCapabilities": ["NET_ADMIN"]})
    assert list(build_spec(given(config))["process"]["capabilities"].values()) == [["CAP_NET_ADMIN"]] * 5


@pytest.mark.parametrize("asked", [{"seccomp": {}}, {"seccompProfilePath": "runtime/default"}])
def test_every_way_to_ask_for_the_default_seccomp_profile(asked: dict[str, Any]) -> None:
    assert build_spec(given(context(**asked)))["linux"]["seccomp"]["defaultAction"] == "SCMP_ACT_ERRNO"
    with pytest.raises(InvalidArgumentError, match="seccomp is not supported on this node"):
        build_spec(given(context(**asked), clamps=HostLimits(ALL, has_seccomp=False)))


def test_a_local_seccomp_profile_is_never_passed_over(tmp_path: Path) -> None:
    config = context(seccompProfilePath=f"localhost/{tmp_path}/p")
    for text, message in (("{}", "no defaultAction"), ('{"defaultAction": "SCMP_ACT_LOG"}', "not supported")):
        (tmp_path / "p").write_text(text)
        with pytest.raises(InvalidArgumentError, match=message):
            build_spec(given(config, clamps=HostLimits(ALL, has_seccomp=False)))


def test_the_hosts_network_brings_none_of_its_mounts() -> None:
    spec = build_spec(given(context(namespaceOptions={"pid": "NODE"}), namespaces={}))
    kinds = {mount["destination"]: mount["type"] for mount in spec["mounts"]}
    assert (kinds["/sys"], kinds["/proc"]) == ("sysfs", "proc")


def test_swap_is_limited_where_it_can_be() -> None:
    asked = {"memoryLimitInBytes": 5}
    assert oci_resources(asked, HostLimits(ALL, has_swap_limit=True)) == {"memory": {"limit": 5, "swap": 5}}
    assert oci_resources({**asked, "memorySwapLimitInBytes": 9}, HostLimits(ALL)) == {"memory": {"limit": 5}}


def test_an_images_volumes_lie_inside_it(rootfs: Path) -> None:
    (rootfs / "link").symlink_to("/etc")
    found = mounts.writable_volumes(rootfs, ["/link", "../new", "/"], (os.getuid(), os.getgid()))
    assert [(one["destination"], one["source"]) for one in found] == [
        (name, f"{rootfs}{name}") for name in ("/etc", "/new")
    ]


@pytest.mark.parametrize("is_rootless", [False, True])
def test_without_root_a_read_only_mount_keeps_the_flags_that_the_kernel_locks(is_rootless, monkeypatch) -> None:
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=os.ST_NOSUID | os.ST_NOEXEC))
    config = {"mounts": [{"hostPath": "/proc", "containerPath": "/host/proc", "readonly": True}], **context()}
    spec = build_spec(given(config, clamps=HostLimits(ALL, is_rootless=is_rootless)))
    (mount,) = (mount for mount in spec["mounts"] if mount["destination"] == "/host/proc")
    assert mount["options"] == ["rbind", "rprivate", "ro", *(["nosuid", "noexec"] if is_rootless else [])]


def test_an_annotated_mount_becomes_a_tmpfs_with_only_an_owner_mode_and_size(tmp_path: Path) -> None:
    def mounted(options: str) -> dict[str, Any]:
        config = {"mounts": [{"hostPath": str(tmp_path), "containerPath": "/t"}], **context()}
        config["annotations"] = {"sextant.dev/tmpfs-mounts": f'{{"/t": {options}}}'}
        return next(mount for mount in build_spec(given(config))["mounts"] if mount["destination"] == "/t")

    mount = mounted('["uid=1", "mode=700"]')
    assert (mount["type"], mount["options"]) == ("tmpfs", ["rw", "nosuid", "nodev", "uid=1", "mode=700"])
    with pytest.raises(InvalidArgumentError, match="valid values: uid, gid, mode, size"):
        mounted('["rbind"]')


def test_the_limits_of_a_controller_that_is_not_delegated_are_left_out():
    asked = {"cpuShares": 2, "cpusetCpus": "0", "memoryLimitInBytes": 5}
    clamps = HostLimits(ALL, withheld_controllers=frozenset({"cpuset"}))
    assert oci_resources(asked, clamps) == {"cpu": {"shares": 2}, "memory": {"limit": 5}}
    clamps = HostLimits(ALL, withheld_controllers=frozenset({"cpu", "cpuset"}))
    assert oci_resources(asked, clamps) == {"memory": {"limit": 5}}


def test_under_crun_a_bind_mount_passes_no_mounts_back_unless_it_asks_to():
    mounts = [{"options": options} for options in (["rbind", "ro"], ["rbind", "rshared"], ["nosuid"])]
    options = [with_propagation(mount)["options"] for mount in mounts]
    assert options == [["rbind", "ro", "rslave"], ["rbind", "rshared"], ["nosuid"]]
