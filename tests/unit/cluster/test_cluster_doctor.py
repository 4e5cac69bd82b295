"""The doctor's remedies, on a fake root with stand-ins for the system's programs, and its trials."""

import contextlib
import io
import os
import platform
import sys

import pytest

from sextant._cluster import privileges
from sextant._cluster.doctor import containers, fixes
from sextant._cluster.doctor.findings import Finding
from sextant._cluster.rootless import support
from sextant._cluster.supervision import apt, preflight, systemd
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.platform.packages import install_hint
from sextant._tools.cli.commands.doctor import doctor
from sextant._tools.cli.main import main
from tests.support.cli_runner import CliRunner
from tests.support.clusters import why_no_node
from tests.support.hosts import mock_program
from tests.support.terminals import answering

APPARMOR = "kernel/apparmor_restrict_unprivileged_userns"


@pytest.fixture
def root(tmp_path, monkeypatch):
    """A Debian whose programs only note their calls in the file ``calls``."""
    monkeypatch.setattr(fixes, "ROOT", tmp_path)
    monkeypatch.setattr(fixes, "is_root", lambda: False)
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: {"ID": "debian"})
    mock_program(monkeypatch, tmp_path, "sudo", 'exec "$@"')
    for name in ("modprobe", "sysctl", "apparmor_parser", "apt-get"):
        mock_program(monkeypatch, tmp_path, name, f'echo {name} "$@" >>{tmp_path}/calls')
    (tmp_path / "calls").touch()
    return tmp_path


@pytest.fixture
def lacks_module(root, monkeypatch):
    def look():
        return [Finding("br_netfilter", bool(calls(root)), "", fix=fixes.load_bridge_netfilter())]

    monkeypatch.setattr("sextant._tools.cli.commands.doctor.look", look)


def calls(root):
    return (root / "calls").read_text().splitlines()


def set_sysctl(root, name, value):
    file = root / "proc/sys" / name
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"{value}\n")


@pytest.mark.parametrize(
    ("flags", "answer", "code"),
    [("", "y", 3), ("--fix", "", 3), ("--fix", None, 2), ("--yes", None, 2), ("--fix", "y", 0), ("--fix -y", None, 0)],
)
def test_a_remedy_is_applied_only_after_a_yes(root, lacks_module, monkeypatch, capsys, flags, answer, code):
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))  # a pipe's text is no answer
    with contextlib.nullcontext() if answer is None else answering(answer), pytest.raises(SystemExit) as ended:
        main(["doctor", "--data-dir", str(root), *flags.split()])
    assert ended.value.code == code
    if code:
        assert (calls(root), (root / "etc").exists()) == ([], False)
    else:
        assert calls(root) == ["modprobe br_netfilter"]
        assert (root / "etc/modules-load.d/sextant.conf").read_text().endswith("\nbr_netfilter\n")
        assert "  modprobe br_netfilter\n" in capsys.readouterr().out


def test_a_failed_remedy_is_an_error(root, lacks_module, monkeypatch):
    mock_program(monkeypatch, root, "modprobe", "exit 1")
    result = CliRunner().invoke(doctor, ["--data-dir", str(root), "--fix", "--yes"])
    assert (result.exit_code, (root / "etc").exists()) == (1, False)
    assert "failed: Load br_netfilter" in result.output


def test_apparmor_gets_a_profile_and_keeps_its_restriction(root):
    set_sysctl(root, APPARMOR, 1)
    assert fixes.allow_user_namespaces().apply()
    (profile,) = root.glob("etc/*/*")
    assert f'"{os.path.realpath(sys.executable)}" flags=(unconfined) {{ userns, }}' in profile.read_text()
    assert calls(root) == [f"apparmor_parser --replace {profile}"]


def test_a_path_that_is_a_pattern_gets_no_profile(root, monkeypatch):
    set_sysctl(root, APPARMOR, 1)
    monkeypatch.setattr(sys, "executable", "/**")
    assert fixes.allow_user_namespaces().cost.startswith("every program may")


def test_only_a_sysctl_that_forbids_is_changed_and_for_good(root):
    set_sysctl(root, "kernel/unprivileged_userns_clone", 1)
    assert fixes.allow_user_namespaces() is None
    set_sysctl(root, "user/max_user_namespaces", 0)
    assert fixes.allow_user_namespaces().apply()
    (file,) = root.glob("etc/sysctl.d/*.conf")
    assert file.read_text().endswith("\nuser.max_user_namespaces = 15000\n")
    assert calls(root) == [f"sysctl -p {file}"]


def test_dockers_runc_is_kept(root, monkeypatch):
    monkeypatch.setattr(containers, "find_program", lambda name: "" if name == "nft" else name)
    assert next(finding for finding in containers.check_containers() if finding.name == "nft").fix.apply()
    assert calls(root)[-1] == "apt-get install -y -q --no-remove nftables"


def test_up_installs_nothing_that_would_remove_a_package(root, monkeypatch):
    script = f'case "$*" in *--no-remove*) exit 100;; esac; echo $1 >>{root}/calls'
    mock_program(monkeypatch, root, "apt-get", script)
    apt.install(["runc"])
    assert calls(root) == ["update"]


@pytest.mark.parametrize(
    ("release", "hint"),
    [
        ({"ID": "linuxmint", "ID_LIKE": "ubuntu debian"}, "apt-get install iproute2 uidmap --no-remove"),
        ({"ID": "fedora"}, "dnf install iproute shadow-utils"),
        ({"ID": "opensuse-tumbleweed", "ID_LIKE": "opensuse suse"}, "zypper install iproute2 shadow"),
        ({"ID": "arch"}, "pacman -S iproute2 shadow"),
        ({"ID": "nixos"}, "install iproute2, uidmap"),
    ],
)
def test_remedies_suit_the_distribution(monkeypatch, release, hint):
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: release)
    assert install_hint("iproute2", "uidmap") == hint


def test_root_with_dockers_default_capabilities_gets_no_node(monkeypatch, capsys):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(privileges, "current_capabilities", lambda: 0xA80425FB)
    assert not preflight.can_run_node()
    assert "no node: missing CAP_SYS_ADMIN, CAP_NET_ADMIN" in capsys.readouterr().err
    assert not next(finding for finding in containers.check_containers() if finding.name == "isolation").is_well


@pytest.mark.long
@pytest.mark.skipif(bool(why_no_node()), reason=why_no_node())
@pytest.mark.parametrize(
    ("nft", "check", "value"),
    [
        ("cat >/dev/null", "network policy", "bypassed"),
        ("echo no nf_tables >&2; exit 1", "pod network", "no nf_tables"),
    ],
)
def test_a_firewall_that_is_installed_but_does_not_work_is_found(tmp_path, monkeypatch, nft, check, value):
    mock_program(monkeypatch, tmp_path, "nft", nft)
    finding = next(finding for finding in containers.check_containers() if finding.name == check)
    assert (finding.is_well, value in finding.value) == (False, True)


@pytest.mark.parametrize("kind", ["admin_home_t", "data_home_t", "home_bin_t"])
def test_selinux_lets_no_system_unit_start_a_python_in_a_home(tmp_path, monkeypatch, kind):
    monkeypatch.setattr(systemd, "_SELINUX_ENFORCE", tmp_path / "enforce")
    (tmp_path / "enforce").write_text("1")
    monkeypatch.setattr(os, "getxattr", lambda *_, **__: b"system_u:object_r:bin_t:s0\0")
    systemd.require_startable()
    monkeypatch.setattr(os, "getxattr", lambda *_, **__: f"unconfined_u:object_r:{kind}:s0\0".encode())
    with pytest.raises(SextantError, match=f"{kind}.*/opt/sextant"):
        systemd.require_startable()
    (tmp_path / "enforce").write_text("0")
    systemd.require_startable()


def test_an_absent_tun_device_needs_its_module_and_no_chmod(root, monkeypatch):
    mock_program(monkeypatch, root, "slirp4netns", "true")
    monkeypatch.setattr(support, "_TUN_DEVICE", root / "tun")
    assert support.why_isolated().remedy.startswith("modprobe tun; in a container")
    (root / "tun").touch()
    assert support.why_isolated() is None
