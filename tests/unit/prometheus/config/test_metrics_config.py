"""``prometheus.yml``: a whole file is read, written back and refused as the original does it."""

from pathlib import Path

import pytest

from sextant._shared.promlib.config.encode import dump
from sextant._shared.promlib.config.fields import SettingsError
from sextant._shared.promlib.textparse.formats import PROTOBUF_FIRST
from sextant._systems.prometheus.config.document import Config, all_scrape_configs, expand, parse, read

WHOLE = """
global:
  scrape_interval: 15s
  evaluation_interval: 30s
  external_labels: {cluster: $NAME, cost: 5$$}
  sample_limit: 1500
  scrape_native_histograms: true
runtime: {gogc: 42}
rule_files: [rules/*.yml]
scrape_config_files: [jobs/*.yml]
alerting:
  alert_relabel_configs: [{regex: replica, action: labeldrop}]
  alertmanagers:
  - scheme: https
    static_configs: [{targets: ['1.2.3.4:9093']}]
scrape_configs:
- job_name: node
  scrape_timeout: 5s
  basic_auth: {username: me, password_file: secret}
  static_configs: [{targets: [a:1, b:1], labels: {x: y}}]
  relabel_configs: [{source_labels: [__address__], target_label: host}]
- job_name: pods
  sample_limit: 10
  scrape_native_histograms: false
  kubernetes_sd_configs: [{role: pod}]
storage: {tsdb: {out_of_order_time_window: 30m, retention: {time: 15d, size: 10GB}}, exemplars: {max_exemplars: 5}}
tracing: {endpoint: 'localhost:4317'}
remote_write:
- url: http://me:hidden@remote/write
  protobuf_message: io.prometheus.write.v2.Request
  queue_config: {max_shards: 3}
remote_read: [{url: http://remote/read, read_recent: true}]
otlp: {promote_resource_attributes: [a, b]}
"""


def test_a_whole_file_is_read_and_jobs_inherit(tmp_path: Path) -> None:
    file = tmp_path / "prometheus.yml"
    file.write_text(WHOLE)
    config = read(file, environment={"NAME": "east"})
    assert config.global_.external_labels == {"cluster": "east", "cost": "5$"}
    node, pods = config.scrape_configs
    assert (node.scrape_interval, node.scrape_timeout, node.sample_limit) == (15, 5, 1500)
    assert node.protocols == PROTOBUF_FIRST
    assert (pods.scrape_timeout, pods.sample_limit) == (10, 10)
    assert pods.protocols == PROTOBUF_FIRST[1:]
    assert config.rule_files == [f"{tmp_path}/rules/*.yml"]
    assert node.http.basic_auth is not None
    assert node.http.basic_auth.password_file == f"{tmp_path}/secret"
    assert config.remote_write[0].http.enable_http2 is False
    assert config.tracing is not None


def test_a_file_that_is_written_back_says_the_same_and_no_secret() -> None:
    config = parse(WHOLE, environment={"NAME": "east"})
    text = dump(config)
    assert "hidden" not in text
    again = parse(text, environment={"NAME": "east"})
    again.remote_write[0].url = config.remote_write[0].url
    again.global_.external_labels = config.global_.external_labels
    assert again == config


def test_an_empty_file_has_the_defaults() -> None:
    for text in ("", "global:\nstorage:\notlp:\n"):
        config = parse(text)
        assert (config.global_.scrape_interval, config.global_.scrape_timeout) == (60, 10)
        assert config.storage.exemplars.max_exemplars == 100_000
    assert isinstance(config, Config)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("scrape_configs: [{job_name: a}, {job_name: a}]", 'found multiple scrape configs with job name "a"'),
        (
            ("scrape_configs: [{job_name: a, scrape_interval: 1s, scrape_timeout: 2s}]"),
            "scrape timeout greater than scrape interval",
        ),
        (
            "scrape_configs: [{job_name: a, nonsense_sd_configs: []}]",
            ("line 1: field nonsense_sd_configs not found in type config.plain"),
        ),
        (
            ("scrape_configs: [{job_name: a, static_configs: [{targets: ['http://a']}]}]"),
            '"http://a" is not a valid hostname',
        ),
        ("scrape_configs: [null]", "empty or null scrape config section"),
        ("rule_files: ['*/*.yml']", 'invalid rule file path "*/*.yml"'),
        (
            ("remote_write: [{url: 'http://a', sigv4: {}, basic_auth: {username: a}}]"),
            "Currently configured: [basic_auth sigv4]",
        ),
        ("global: {scrape_interval: 1}", 'not a valid duration string: "1"'),
        (
            "alerting: {alertmanagers: [{api_version: v1}]}",
            ("expected Alertmanager api version to be one of [v2] but got v1"),
        ),
        (
            ("global: {metric_name_validation_scheme: legacy}\notlp: {translation_strategy: NoTranslation}"),
            "is not allowed when UTF8",
        ),
        ("remote_write: [{url: 'http://a', headers: {authorization: x}}]", "authorization header must be changed via"),
    ],
)
def test_what_prometheus_refuses_is_refused_in_its_words(text: str, words: str) -> None:
    with pytest.raises(SettingsError) as caught:
        parse(text)
    assert words in str(caught.value)


def test_a_file_that_is_refused_is_named_with_the_line(tmp_path: Path) -> None:
    file = tmp_path / "prometheus.yml"
    file.write_text("scrape_configs:\n- job_name: a\n- honor_labels: true\n")
    with pytest.raises(SettingsError) as caught:
        read(file)
    assert str(caught.value) == f"parsing YAML file {file}: job_name is empty (line 3)"
    file.write_text("rule_files: [a]")
    with pytest.raises(SettingsError, match="field rule_files is not allowed in agent mode"):
        read(file, is_agent=True)


def test_jobs_in_files_of_their_own_are_read_each_time(tmp_path: Path) -> None:
    file, more = tmp_path / "prometheus.yml", tmp_path / "more.yml"
    file.write_text("scrape_config_files: [more*.yml]\nscrape_configs: [{job_name: a}]\nglobal: {scrape_interval: 7s}")
    config = read(file)
    assert [job.job_name for job in all_scrape_configs(config)] == ["a"]
    more.write_text("scrape_configs: [{job_name: b, file_sd_configs: [{files: [x.json]}]}]")
    found = all_scrape_configs(config)[1]
    assert (found.job_name, found.scrape_interval) == ("b", 7)
    assert found.discovery.by_key["file_sd_configs"][0].files == [f"{tmp_path}/x.json"]
    more.write_text("scrape_configs: [{job_name: a}]")
    with pytest.raises(
        SettingsError, match=r'more.yml": found multiple scrape configs with job name "a", first found in main'
    ):
        all_scrape_configs(config)


def test_variables_are_expanded_as_go_does_it() -> None:
    assert expand("a$X-${Y}b$$c$Z", {"X": "1", "Y": "2"}) == "a1-2b$c"
