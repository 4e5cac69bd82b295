"""containerd's configuration file and flags; what AppArmor and CDI make of a container's config; gzip in any pieces."""

import gzip
import subprocess
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sextant._shared.foundation import logs
from sextant._shared.foundation.registry import Registry
from sextant._systems.containers.runtime.config import HandlerConfig
from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.plugins.builtin import loaders
from sextant._systems.containers.runtime.program import containerd
from sextant._systems.containers.runtime.spec import apparmor, cdi
from sextant._systems.containers.runtime.unpack.stream import decompress
from tests.support.peers import PEERS

CONFIG = """
version = 2
imports = ["*.toml"]
[plugins."io.containerd.grpc.v1.cri".containerd]
snapshotter = "native"
runtimes.runc = { runtime_type = "io.containerd.runc.v2", options = { BinaryName = "/opt/runc", SystemdCgroup = true } }
[plugins."io.containerd.image-verifier.v1.bindir"]
bin_dir = "/opt/verifiers"
"""


@pytest.fixture(autouse=True)
def keep_logging(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logs, "configure", lambda *_: None)


def served(*arguments):
    return containerd(list(map(str, arguments)), lambda systems, **_: systems["runtime"])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_file_with_its_imports_under_the_flags(tmp_path: Path, capsys, caplog, encoding: str) -> None:
    (tmp_path / "config.toml").write_text(CONFIG, encoding, newline="\r\n")
    (tmp_path / "more.toml").write_text(
        'root = "/a"\nplugins."io.containerd.cri.v1.runtime".containerd.runtimes.kata.runtime_type = '
        '"io.containerd.kata.v2"'
    )
    flags = ("-c", tmp_path / "config.toml", "--root", tmp_path)
    config = served(*flags)
    assert (config.data_dir, config.snapshotter, config.runc) == (tmp_path, "native", "/opt/runc")
    assert config.handlers == {"kata": HandlerConfig(shim="io.containerd.kata.v2")}
    assert caplog.messages == [
        "these settings are without effect: cri.runtimes.runc.options.SystemdCgroup (the cgroup driver is cgroupfs)"
    ]
    assert served(*flags, "config", "dump") == 0
    (tmp_path / "dump").write_text(capsys.readouterr().out)
    assert served("-c", tmp_path / "dump") == config


def test_a_file_that_says_version_1_is_migrated(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text('version = 1\n[plugins.cri]\nstream_server_port = "7000"')
    assert served("-c", tmp_path / "config.toml").stream_port == 7000


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("root = 1", "root: 1 is not"),
        ("version = 5", "version 5"),
        ("plugins.cri.enable_selinux = true", "version 1"),
        ('plugins.cri.containerd.untrusted_workload_runtime.runtime_type = "a"', "untrusted_workload_runtime is not"),
        ("plugins.cri.containerd = 1", "containerd: 1 is not a table"),
        ("version = 2\n[plugins.cri]", "plugins.cri is of config version 1, not 2"),
        ('[plugins.cri]\n[plugins."io.containerd.grpc.v1.cri"]', "keep one"),
        ("root =", "failed to load TOML"),
        ('plugins."io.containerd.cri.v1.runtime".enable_selinux = true', "not supported: cri.enable_selinux"),
    ],
)
def test_what_cannot_be_obeyed_is_refused(tmp_path: Path, capsys, text: str, message: str) -> None:
    (tmp_path / "config.toml").write_text(text)
    assert served("-c", tmp_path / "config.toml") == 1
    assert message in capsys.readouterr().err


def test_the_first_format_as_dockerd_writes_it(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text("""
        version = 0
        root = "/docker/daemon"
        plugin_dir = ""
        disabled_plugins = ["cri"]
        grpc = { address = "/docker/containerd.sock", max_recv_message_size = 16777216 }
        plugins.linux = { shim = "containerd-shim", runtime = "runc", runtime_root = "/docker/runc", no_shim = false }
    """)
    config = served("--config", tmp_path / "config.toml", "--log-level", "info")
    assert (config.data_dir, config.socket) == (Path("/docker/daemon"), Path("/docker/containerd.sock"))
    assert config.disabled_plugins == ("io.containerd.grpc.v1.cri",)


def test_handlers_of_the_first_format_keep_their_programs(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text("""
        [plugins.linux]
        runtime = "crun"
        [plugins.cri.containerd]
        snapshotter = "native"
        default_runtime = { runtime_type = "io.containerd.runtime.v1.linux", runtime_engine = "/opt/runsc" }
        runtimes.plain.runtime_type = "io.containerd.runtime.v1.linux"
    """)
    config = served("-c", tmp_path / "config.toml")
    assert (config.snapshotter, config.default_handler) == ("native", "default")
    assert config.handlers == {"default": HandlerConfig("/opt/runsc"), "plain": HandlerConfig("crun")}


def test_low_ports_can_be_kept_for_root(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text('plugins."io.containerd.cri.v1.runtime".enable_unprivileged_ports = false')
    assert list(served("-c", tmp_path / "config.toml").default_sysctls) == ["net.ipv4.ping_group_range"]


@pytest.mark.parametrize("key", ["enable_unprivileged_ports", "enable_unprivileged_icmp"])
def test_a_dump_keeps_a_sysctl_switched_off(tmp_path: Path, capsys, key: str) -> None:
    (tmp_path / "config.toml").write_text(f'plugins."io.containerd.cri.v1.runtime".{key} = false')
    assert served("-c", tmp_path / "config.toml", "config", "dump") == 0
    (tmp_path / "dump").write_text(capsys.readouterr().out)
    assert served("-c", tmp_path / "dump") == served("-c", tmp_path / "config.toml")


def test_imports_add_to_the_lists_of_plugins_and_replace_a_plugins_own(tmp_path: Path) -> None:
    dirs = 'plugins."io.containerd.cri.v1.runtime".cdi_spec_dirs'
    (tmp_path / "config.toml").write_text(
        f'imports = ["more.toml"]\ndisabled_plugins = ["a", "b"]\nrequired_plugins = ["r"]\n{dirs} = ["/a"]'
    )
    (tmp_path / "more.toml").write_text(f'disabled_plugins = ["c", "a"]\nrequired_plugins = []\n{dirs} = ["/b"]')
    config = served("-c", tmp_path / "config.toml")
    assert (config.disabled_plugins, config.required_plugins) == (("a", "b", "c"), ("r",))
    assert config.cdi_dirs == (Path("/b"),)


def test_the_builders_profile_allows_mounts_and_needs_no_apparmor(tmp_path: Path) -> None:
    context = {"apparmor": {"profileType": "Localhost", "localhostRef": "sextant-builder"}}
    (loaded := tmp_path / "profiles").write_text("sextant-builder (enforce)\n")
    assert apparmor.profile_name(context, is_supported=True, loaded=loaded) == "sextant-builder"
    assert apparmor.profile_name(context, is_supported=False) == ""
    assert ("deny mount" in apparmor.DEFAULT_PROFILE, "deny mount" in apparmor.BUILDER_PROFILE) == (True, False)


@pytest.mark.parametrize("knows_userns", [True, False])
async def test_the_builders_profile_is_loaded_by_old_and_new_parsers(tmp_path, monkeypatch, knows_userns) -> None:
    refusal = "" if knows_userns else 'case "$text" in *userns*) exit 1;; esac'
    parser = tmp_path / "apparmor_parser"
    parser.write_text(f'#!/bin/sh\ntext=$(/bin/cat)\n{refusal}\necho "$text" >> {tmp_path}/loaded\n')
    parser.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    await apparmor.load_default()
    default, _, builder = (tmp_path / "loaded").read_text().partition("profile sextant-builder")
    assert ("userns," in default, "userns," in builder, "pivot_root," in builder) == (False, knows_userns, True)


def test_apparmor_profiles(tmp_path: Path) -> None:
    def name(**context) -> str:
        return apparmor.profile_name(context, is_supported=True, loaded=tmp_path / "profiles")

    (tmp_path / "profiles").write_text("strict (enforce)\n")
    assert name() == name(apparmor={}) == apparmor.DEFAULT_NAME
    assert name(privileged=True) == name(apparmor={"profileType": "Unconfined"}) == ""
    assert name(apparmorProfile="localhost/strict") == "strict"
    with pytest.raises(InvalidArgumentError, match="profile not found other"):
        name(apparmor={"profileType": "Localhost", "localhostRef": "other"})


def test_cdi_devices(tmp_path: Path) -> None:
    device = "{name: a, containerEdits: {deviceNodes: [{path: /dev/a, hostPath: /dev/null, permissions: r}]}}"
    (tmp_path / "vendor.yaml").write_text(
        f"{{kind: example.com/w, containerEdits: {{env: [W=1]}}, devices: [{device}]}}"
    )
    spec = {
        "process": {"env": ["W=0"], "user": {"additionalGids": []}},
        "linux": {"devices": [], "resources": {"devices": []}},
    }
    cdi.inject(spec, cdi.requested({"annotations": {"cdi.k8s.io/w": "example.com/w=a"}}), [tmp_path])
    assert spec["process"]["env"] == ["W=1"]
    assert spec["linux"]["resources"]["devices"] == [
        {"allow": True, "access": "r", "type": "c", "major": 1, "minor": 3}
    ]
    with pytest.raises(InvalidArgumentError, match="unresolvable"):
        cdi.inject(spec, ["example.com/w=b"], [tmp_path])


@pytest.mark.slow
@settings(max_examples=30)
@given(st.lists(st.sampled_from([0, 5, 1 << 20, 3 << 20]), min_size=1, max_size=3), st.integers(2, 9000))
def test_gzip_members_in_any_pieces(sizes: list[int], step: int) -> None:
    packed = b"".join(gzip.compress(bytes(size), mtime=0) for size in sizes) + bytes(9)
    assert sum(map(len, decompress(packed[at : at + step] for at in range(0, len(packed), step)))) == sum(sizes)


def test_the_keys_of_a_plugin_without_settings_are_logged(tmp_path: Path, caplog) -> None:
    (tmp_path / "config.toml").write_text(
        "[plugins]\n"
        '"io.containerd.snapshotter.v1.overlayfs" = { slow_chown = true, sync_remove = false }\n'
        '"io.containerd.image-verifier.v1.bindir" = { bin_dir = "/b" }'
    )
    loaders(served("-c", tmp_path / "config.toml"), Registry())
    assert caplog.messages == ["these settings are without effect: io.containerd.snapshotter.v1.overlayfs.slow_chown"]


def test_the_printed_default_configuration_names_runc(capsys):
    """Installers of other runtimes edit these two lines."""
    assert served("config", "default") == 0
    printed = capsys.readouterr().out
    assert 'default_runtime_name = "runc"' in printed
    assert 'BinaryName = "runc"' in printed


@pytest.mark.parametrize(
    "line",
    [
        'containerd.runtimes.runsc = { runtime_type = "io.containerd.runsc.v1", options.ConfigPath = "/runsc.toml" }',
        "containerd.runtimes.runc.options.NoNewKeyring = true",
        'containerd.runtimes.runc.cni_conf_dir = "/other"',
        'containerd.untrusted_workload_runtime.runtime_type = "io.containerd.kata.v2"',
        'image_decryption.key_model = "pod"',
        "disable_proc_mount = true",
        "cni.max_conf_num = 2",
        'stream_idle_timeout = "5m"',
        'pinned_images.mine = "app:1"',
    ],
)
def test_a_setting_that_protects_or_changes_a_result_is_refused(tmp_path: Path, capsys, line: str) -> None:
    (tmp_path / "config.toml").write_text(f'version = 2\n[plugins."io.containerd.grpc.v1.cri"]\n{line}')
    assert served("-c", tmp_path / "config.toml") == 1
    assert "these settings are not supported: cri." in capsys.readouterr().err


def test_such_a_setting_of_another_plugin_is_refused(tmp_path: Path, capsys) -> None:
    (tmp_path / "config.toml").write_text(
        'plugins."io.containerd.metadata.v1.bolt".content_sharing_policy = "isolated"'
    )
    assert served("-c", tmp_path / "config.toml") == 1
    assert "not supported: io.containerd.metadata.v1.bolt.content_sharing_policy" in capsys.readouterr().err


@pytest.mark.parametrize("package", ["debian", "docker"])
def test_containerds_default_configuration_is_accepted(tmp_path: Path, package: str) -> None:
    if not (containerd := PEERS / package / "usr/bin/containerd").exists():
        pytest.skip("containerd is not installed")
    text = subprocess.run([containerd, "config", "default"], capture_output=True, text=True, check=True).stdout
    (tmp_path / "config.toml").write_text(text.replace("SystemdCgroup = false", "SystemdCgroup = true"))
    assert served("-c", tmp_path / "config.toml").default_handler == "runc"


def test_the_defaults_of_containerd_2_are_accepted(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text("""
        version = 3
        imports = ["conf.d/*.toml"]
        [plugins."io.containerd.cri.v1.images"]
        pinned_images.sandbox = "registry.k8s.io/pause:3.10"
        image_decryption.key_model = "node"
        [plugins."io.containerd.cri.v1.runtime"]
        containerd.runtimes.runc = { runtime_type = "io.containerd.runc.v2", sandboxer = "podsandbox" }
        cni.max_conf_num = 1
        [plugins."io.containerd.nri.v1.nri"]
        disable = false
        default_validator.enable = false
    """)
    assert served("-c", tmp_path / "config.toml").default_handler == "runc"


@pytest.mark.parametrize("pattern", ["policy.toml", "linked/*.toml"])
def test_an_import_that_cannot_be_read_is_not_skipped(tmp_path: Path, capsys, pattern: str) -> None:
    (tmp_path / "linked").symlink_to(tmp_path / "away")
    (tmp_path / "config.toml").write_text(f'imports = ["{pattern}"]')
    assert served("-c", tmp_path / "config.toml") == 1
    assert "failed to load TOML" in capsys.readouterr().err
