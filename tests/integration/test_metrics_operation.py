"""Settings that a production Prometheus has, and that must behave the same here."""

import json
import subprocess
import sys

import pytest

from sextant._shared.promlib.config.http_client import Proxy
from sextant._shared.promlib.config.scalars import Url
from sextant._shared.promlib.discovery.target_group_json import read_groups
from sextant._shared.promlib.httpclient.dialer import Route, route
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.retry_after import retry_after_seconds
from sextant._systems.prometheus.web.form import LAST, parse_time
from tests.support.clusters import until
from tests.support.metrics_servers import OURS, server


@pytest.mark.ci
def test_alerts_are_restored_beside_remote_read(tmp_path):
    rules = tmp_path / "rules.yml"
    rules.write_text(
        json.dumps({"groups": [{"name": "g", "rules": [{"alert": "A", "expr": "vector(1)", "for": "5m"}]}]})
    )
    with server(OURS, tmp_path / "other", {}) as other:
        config = {
            "global": {"evaluation_interval": "100ms"},
            "rule_files": [str(rules)],
            "remote_read": [{"url": f"http://{other.address}/api/v1/read"}],
        }
        with server(OURS, tmp_path / "data", config) as ours:
            until(lambda: ours.query("ALERTS_FOR_STATE"))  # written only after the state is restored


def test_check_config_warns_of_what_will_not_work(tmp_path):
    config = {
        "scrape_configs": [{"job_name": "a", "nomad_sd_configs": [{"server": "127.0.0.1:1"}]}],
        "remote_write": [{"url": "http://127.0.0.1:1", "google_iam": {}}],
    }
    (file := tmp_path / "prometheus.yml").write_text(json.dumps(config))
    printed = subprocess.check_output([sys.executable, "-m", "sextant", "promtool", "check", "config", file], text=True)
    discovery, signing = (line for line in printed.splitlines() if "WARNING" in line)
    assert 'scrape job "a"' in discovery
    assert "google_iam is not supported" in signing


def test_a_null_label_is_empty():
    (group,) = read_groups(b'[{"targets": ["a:1"], "labels": {"rack": null}}]', is_yaml=False, source=str, labels={})
    assert group.labels == {"rack": ""}


def test_no_proxy_takes_networks():
    origin = Origin.parse("http://127.0.0.1:9100")
    assert route(origin, Proxy(proxy_url=Url("http://127.0.0.1:1"), no_proxy="127.0.0.0/8")) == Route(origin)


@pytest.mark.parametrize(
    ("value", "seconds"),
    [("8", 8), ("Thu, 01 Jan 1970 00:00:18 GMT", 8), ("Thu, 01 Jan 1970 00:00:01 GMT", 0), ("²", None), ("", None)],
)
def test_retry_after(value, seconds):
    assert retry_after_seconds(value, now=10) == seconds


def test_a_day_has_no_hour_24():
    assert parse_time("2020-01-01T23:00:00Z") is not None
    assert parse_time("2020-01-01T24:00:00Z") is None


def test_the_end_of_time_as_go_clients_write_it():
    assert parse_time("292277025-08-18T07:12:54.999999999Z") == LAST
