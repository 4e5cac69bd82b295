"""How Alertmanager and etcd are wired to the metrics server. tests/e2e/test_e2e_alerts.py runs the real programs."""

import subprocess
from pathlib import Path

import pytest

from sextant._cluster.alertmanager.runner import why_ended
from sextant._cluster.confinement.profile import profile_of
from sextant._cluster.defaults.config_files import ALERTS_FILE, metrics_configuration
from sextant._cluster.ha.alertmanager_gossip import derive_identity
from sextant._cluster.installed import installed
from sextant._cluster.layout import Layout
from sextant._cluster.migrations import migrate_data_directory
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.systems import SYSTEMS
from sextant._shared.foundation import programs
from sextant._systems.prometheus.config.document import Config
from sextant._systems.prometheus.config_loader import load
from sextant._systems.prometheus.flags import parse
from sextant._tools.cli.main import cli
from tests.support.cli_runner import CliRunner
from tests.support.clusters import CHECKOUT
from tests.support.peers import peer

SYSTEM = {system.name: system for system in SYSTEMS}
ADDED = ("alertmanager",)


@pytest.fixture
def layout(tmp_path):
    return Layout(tmp_path / "data").create()


def loaded(layout, **settings):
    save_settings(layout, ClusterSettings(node_name="cp1", **settings))
    return load(parse(SYSTEM["metrics"].command(layout)[2:]), "", installed())


def alertmanagers(config: Config) -> int:
    return len(config.alerting.alertmanagers)


@pytest.mark.slow
def test_the_metrics_server_sends_to_alertmanager_only_if_that_runs(layout):
    for settings, count in (({}, 0), ({"added": ADDED}, 1), ({"added": ADDED, "displaced": ADDED}, 0)):
        found = loaded(layout, **settings)
        assert alertmanagers(found.config) == [job.job_name for job in found.jobs].count("alertmanager") == count


def test_an_edited_configuration_keeps_its_own_alertmanager_and_jobs(layout):
    (layout.root / "metrics.yaml").write_text(
        "alerting: {alertmanagers: [{static_configs: [{targets: ['own.test:9093']}]}]}\n"
        "scrape_config_files: [metrics/cluster-jobs.json]\n"
        "scrape_configs: [{job_name: etcd}, {job_name: alertmanager}]\n"
    )
    assert alertmanagers(loaded(layout, added=ADDED, ha=True).config) == 2


def test_the_managed_etcd_is_scraped(layout):
    assert "etcd" not in [job.job_name for job in loaded(layout).jobs]
    assert "etcd" in [job.job_name for job in loaded(layout, ha=True).jobs]


def test_the_rules_of_an_earlier_release_are_replaced_unless_they_were_edited(layout):
    command = [peer("git"), "show", "2acaf782:src/sextant/cluster/defaults/alerts.yaml"]
    earlier = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False).stdout
    if not earlier:
        pytest.skip("the checkout has no history")
    save_settings(layout, ClusterSettings())
    rules = metrics_configuration(layout).parent / "metrics/cluster-alerts.yaml"
    current = rules.read_text()
    assert current.endswith(ALERTS_FILE.read_text())
    edits = [text.replace("for: 5m", "for: 6m") for text in (earlier, current)]
    for before, after in ((earlier, current), *zip(edits, edits, strict=True)):
        rules.write_text(before)
        migrate_data_directory(layout)
        metrics_configuration(layout)
        assert rules.read_text() == after


@pytest.mark.slow
def test_the_sandbox_has_the_program_and_the_files_that_the_configuration_names(layout, tmp_path, monkeypatch):
    program = tmp_path / "bin/alertmanager"
    program.parent.mkdir()
    program.touch(mode=0o700)
    monkeypatch.setenv("PATH", str(program.parent))
    (layout.root / "alertmanager.yaml").write_text(
        "global: {smtp_auth_password_file: smtp}\n"
        "templates: [templates/*.tmpl]\n"
        "route: {match: {log_file: pki/ca.key}}\n"
        "receivers:\n"
        "  - slack_configs: [{api_url_file: slack}]\n"
        "    webhook_configs: [{http_config: {tls_config: {ca_file: hook.crt}, basic_auth: {password_file: hook}}}]\n"
    )
    grants = profile_of(SYSTEM["alertmanager"], layout).grants
    assert program in {grant.path for grant in grants}
    own = {str(one.path.relative_to(layout.root)): one.is_writable for one in grants if layout.root in one.path.parents}
    read = ("alertmanager.yaml", "run/credentials/alertmanager", "smtp", "templates", "slack", "hook.crt", "hook")
    assert own == dict.fromkeys(read, False) | {
        "run/allowed-users": False,
        "alertmanager": True,
        "run/scratch/alertmanager": True,
    }


def test_control_planes_of_one_cluster_derive_the_same_gossip_identity():
    assert derive_identity(b"one") == derive_identity(b"one")
    assert set(derive_identity(b"one")).isdisjoint(derive_identity(b"another"))


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (r'level=error component=configuration err="yaml:\n  line 2: \"x\""', 'a.yaml is invalid: yaml: line 2: "x"'),
        ('level=error msg="Listen error" err="in use"', "Alertmanager has ended with code 1: in use"),
        ("error: unknown long flag\n", "Alertmanager has ended with code 1: error: unknown long flag"),
    ],
)
def test_an_exit_is_explained_in_one_line(line, reason):
    assert why_ended(Path("a.yaml"), ["level=info msg=Starting", line], 1) == reason


def test_up_refuses_an_alertmanager_that_is_not_installed(layout, monkeypatch):
    monkeypatch.setattr(programs, "search_path", lambda: str(layout.root))
    result = CliRunner().invoke(cli, ["up", "--with", "alertmanager", "--data-dir", str(layout.root)])
    assert "Alertmanager is not installed: add --install" in str(result.exception)
    assert not layout.cluster_file.exists()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [([], "no cluster runs in"), (["-l", "a b=c"], "is not NAME=VALUE"), (["-l", "alertname=x"], "of its own")],
)
def test_a_test_alert_that_cannot_be_sent_is_refused(layout, arguments, message):
    result = CliRunner().invoke(cli, ["alerts", "test", *arguments, "--data-dir", str(layout.root)])
    assert (bool(result.exit_code), message in result.output) == (True, True), result.output
