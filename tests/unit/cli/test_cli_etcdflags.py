"""etcd's flags, variables and files as the configuration of our store."""

import asyncio
import ssl
from pathlib import Path

import click
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.disk.wal import Durability
from sextant._systems.etcd.factory import create_server
from sextant._tools.cli import etcd_flags
from sextant._tools.testkit.ports import free_port


def config(*flags, **environment):
    return etcd_flags.server_config(etcd_flags.read(flags, environment))


def test_without_flags_it_is_where_etcd_is(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    plain = config()
    assert (plain.name, plain.directory, plain.listen) == (
        "default",
        tmp_path / "default.etcd",
        ("http://localhost:2379",),
    )
    assert (plain.quota_bytes, plain.durability, plain.client_ca_file) == (2 << 30, Durability.FULL, "")


def test_every_form_of_a_flag_is_read():
    one = config(
        "--name=a", "-data-dir", "/d", "--unsafe-no-fsync", "--listen-client-urls", "http://1.2.3.4:1,unix:///s"
    )
    assert (one.name, one.directory, one.listen) == ("a", Path("/d"), ("http://1.2.3.4:1", "unix:///s"))
    assert one.durability is Durability.RELAXED
    assert config("--unsafe-no-fsync=false").durability is Durability.FULL


def test_flags_go_before_variables():
    both = config("--name=a", ETCD_NAME="b", ETCD_QUOTA_BACKEND_BYTES="12345", ETCD_UNKNOWN="x")
    assert (both.name, both.quota_bytes) == ("a", 12345)


def test_a_file_counts_alone(tmp_path):
    file = tmp_path / "etcd.yaml"
    file.write_text(
        "name: c\ndata-dir: /c\nquota-backend-bytes: 777\nstrict-reconfig-check: false\ninitial-cluster:\n"
        "client-transport-security:\n  cert-file: c.crt\n  key-file: c.key\n  client-cert-auth: true\n"
        "  trusted-ca-file: ca.crt\npeer-transport-security:\n  cert-file: p.crt\n"
    )
    found = config(f"--config-file={file}", "--name=ignored", ETCD_QUOTA_BACKEND_BYTES="1")
    assert (found.name, found.quota_bytes, found.directory) == ("c", 777, Path("/c"))
    assert (found.cert_file, found.key_file, found.client_ca_file) == ("c.crt", "c.key", "ca.crt")


@pytest.mark.parametrize(
    ("flags", "seconds", "revisions"),
    [
        (["--auto-compaction-retention=2"], 7200, 0),
        (["--auto-compaction-retention=5m", "--auto-compaction-mode=periodic"], 300, 0),
        (["--auto-compaction-retention=1000", "--auto-compaction-mode=revision"], 0, 1000),
        (["--auto-compaction-retention=0"], 0, 0),
    ],
)
def test_retention_is_hours_or_revisions(flags, seconds, revisions):
    found = config(*flags)
    assert (found.compact_after_seconds, found.compact_after_revisions) == (seconds, revisions)


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--data-dri=x"], "unknown flag: --data-dri; did you mean --data-dir?"),
        (["start"], "'start' is not a valid flag"),
        (["--name"], "flag needs an argument: --name"),
        (["--quota-backend-bytes=2GB"], "invalid value '2GB' for --quota-backend-bytes: want a whole number"),
        (["--unsafe-no-fsync=yes"], "invalid value 'yes' for --unsafe-no-fsync: want true or false"),
        (
            ["--auto-compaction-retention=soon"],
            "invalid value 'soon' for --auto-compaction-retention: 'soon' is not a dur",
        ),
        (["--auto-compaction-mode=x"], "invalid value 'x' for --auto-compaction-mode: want periodic or revision"),
        (
            ["--initial-cluster=a=http://a:1,b=http://b:1"],
            "--initial-cluster names 2 members; this store is a single one",
        ),
        (["--client-crl-file=x"], "--client-crl-file=x cannot be done: revocation lists are not read"),
        (["--tls-min-version=TLS1.3"], "--tls-min-version=TLS1.3 cannot be done"),
        (["--auth-token=jwt,pub-key=x"], "cannot be done: want simple"),
        (["--proxy=on"], "--proxy=on cannot be done"),
        (["--client-cert-auth"], "--client-cert-auth needs --trusted-ca-file"),
        (["--config-file=/nowhere.yaml"], "No such file"),
    ],
)
def test_what_cannot_be_done_is_refused(flags, message):
    with pytest.raises((ConfigError, click.UsageError)) as caught:
        config(*flags)
    assert message in str(caught.value)


def test_units_written_for_an_etcd_start(caplog, tmp_path):
    url = ("--initial-advertise-peer-urls=http://10.0.0.1:2380", "--cors=https://a.example,https://b.example")
    units = [f"--data-dir={tmp_path}", "--wal-dir=/var/wal", "--auto-tls", *url]
    flags = etcd_flags.read([*units, "--listen-client-urls=https://localhost:2379"], {})
    found = etcd_flags.server_config(flags)
    assert found.peers == ("http://10.0.0.1:2380",)
    assert found.origins == ("https://a.example", "https://b.example")
    etcd_flags.stage(flags, found)
    assert "--wal-dir=/var/wal is not done: there is one log, in --data-dir" in caplog.text
    made = x509.load_pem_x509_certificate(Path(found.cert_file).read_bytes())
    names = made.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["localhost"]
    etcd_flags.stage(flags, found)
    assert Path(found.cert_file).read_bytes() == made.public_bytes(serialization.Encoding.PEM)


def test_the_addresses_for_http_are_served_too():
    found = config("--listen-client-http-urls=http://127.0.0.1:2382")
    assert found.listen == ("http://localhost:2379", "http://127.0.0.1:2382")


def test_settings_of_features_that_are_off_change_nothing(tmp_path):
    file = tmp_path / "etcd.yaml"
    file.write_text("discovery-fallback: proxy\nproxy: 'off'\nproxy-failure-wait: 5000\nproxy-read-timeout: 0\n")
    assert config(f"--config-file={file}") == config()
    assert config("--discovery-insecure-transport", "--experimental-distributed-tracing-address=a:1") == config()


def test_addresses_that_check_no_client_certificate_are_warned_of(caplog, tmp_path):
    listen = "--listen-client-urls=https://127.0.0.1:1,http://127.0.0.1:2,unix:///s"
    for more in ([], ["--trusted-ca-file=ca.crt"]):
        flags = etcd_flags.read([f"--data-dir={tmp_path}", listen, *more], {})
        etcd_flags.stage(flags, etcd_flags.server_config(flags))
    assert caplog.messages == [
        f"{url} has no TLS, so --trusted-ca-file does not protect it" for url in ("http://127.0.0.1:2", "unix:///s")
    ]


def test_one_member_may_have_several_peer_urls():
    assert config("--name=a", "--initial-cluster=a=http://a:1,a=http://a:2").name == "a"


@pytest.mark.parametrize(("value", "seconds"), [("5000000000", 5), ("5s", 5), ("0", 600), ("-1s", 600), ("1ms", 0.1)])
def test_the_progress_interval_is_read_and_bounded_as_by_etcd(tmp_path, value, seconds):
    file = tmp_path / "etcd.yaml"
    file.write_text(f"experimental-watch-progress-notify-interval: {value}\n")
    assert config(f"--config-file={file}").progress_seconds == seconds


def test_the_variable_of_an_experimental_flag_counts_last():
    old = {"ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL": "5s"}
    assert config(**old).progress_seconds == 5
    assert config(**old, ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL="6s").progress_seconds == 6
    assert config("--watch-progress-notify-interval=7s", **old).progress_seconds == 7


@pytest.mark.parametrize("name", ["ETCD_EXPERIMENTAL_ENABLE_DISTRIBUTED_TRACING", "ETCD_EXPERIMENTAL_UNSAFE_NO_FSYNC"])
def test_an_experimental_variable_without_effect_gets_a_warning(tmp_path, caplog, name):
    flags = etcd_flags.read([f"--data-dir={tmp_path}"], {name: "true"})
    staged = etcd_flags.stage(flags, etcd_flags.server_config(flags))
    assert staged["store-server"] == config(f"--data-dir={tmp_path}")
    assert f"{name} has no effect" in caplog.messages


async def test_only_the_listed_cipher_suites_are_negotiated(tmp_path):
    port = free_port()
    arguments = [f"--data-dir={tmp_path}", "--auto-tls", f"--listen-client-urls=https://127.0.0.1:{port}"]
    suites = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"
    flags = etcd_flags.read([*arguments, f"--cipher-suites={suites}"], {})
    found = etcd_flags.stage(flags, etcd_flags.server_config(flags))["store-server"]

    async def negotiate(ciphers):
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(ciphers)
        _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
        writer.transport.abort()
        return writer.get_extra_info("cipher")[0]

    async with running({"store": create_server(found, {})}):
        assert "AES256-GCM" in await negotiate("ECDHE+AESGCM")
        with pytest.raises((ssl.SSLError, ConnectionError)):
            await negotiate("ECDHE+AES128")


@pytest.mark.parametrize(
    "flag",
    [
        "--bcrypt-cost=14",
        "--cipher-suites=TLS_RSA",
        "--enable-grpc-gateway=false",
        "--experimental-enable-lease-checkpoint",
        "--feature-gates=InitialCorruptCheck=true,LeaseCheckpoint=true",
        "--initial-cluster-state=existing",
    ],
)
def test_a_flag_that_protects_or_changes_a_result_is_not_ignored(tmp_path, flag):
    def start():
        flags = etcd_flags.read([f"--data-dir={tmp_path}", flag], {})
        etcd_flags.stage(flags, etcd_flags.server_config(flags))

    with pytest.raises(ConfigError, match=flag.partition("=")[0].removeprefix("--").removeprefix("experimental-")):
        start()
