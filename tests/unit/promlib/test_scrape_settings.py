"""Settings: the text forms of quantities, what is refused with its line, and secrets that are never shown."""

import pytest

from sextant._shared.promlib.config.decode import load
from sextant._shared.promlib.config.encode import dump
from sextant._shared.promlib.config.fields import SettingsError, place_files
from sextant._shared.promlib.config.http_client import HttpClient
from sextant._shared.promlib.config.scalars import Duration, Secret, Size, Url


@pytest.mark.parametrize(
    ("text", "seconds", "written"),
    [
        ("0", 0, "0s"),
        ("15s", 15, "15s"),
        ("1m30s", 90, "1m30s"),
        ("90s", 90, "1m30s"),
        ("1h0m", 3600, "1h"),
        ("100ms", 0.1, "100ms"),
        ("14d", 1209600, "2w"),
        ("15d", 1296000, "15d"),
        ("1y", 31536000, "1y"),
        ("36h", 129600, "1d12h"),
    ],
)
def test_durations_are_read_and_written_as_prometheus_does(text: str, seconds: float, written: str) -> None:
    assert Duration.parse(text) == seconds
    assert str(Duration.parse(text)) == written


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("", "empty duration string"),
        ("1", 'not a valid duration string: "1"'),
        ("-1s", 'not a valid duration string: "-1s"'),
        ("1m1h", 'not a valid duration string: "1m1h"'),
        ("1s1s", 'not a valid duration string: "1s1s"'),
        ("1.5h", 'unknown unit "." in duration "1.5h"'),
        ("1x", 'unknown unit "x" in duration "1x"'),
        ("300y", "duration out of range"),
    ],
)
def test_what_is_no_duration_is_refused(text: str, words: str) -> None:
    with pytest.raises(ValueError, match="duration") as caught:
        Duration.parse(text)
    assert str(caught.value) == words


@pytest.mark.parametrize(
    ("text", "size", "written"),
    [
        ("0", 0, "0B"),
        ("100B", 100, "100B"),
        ("10MB", 10 << 20, "10MiB"),
        ("1.5KiB", 1536, "1KiB512B"),
        ("2GB", 2 << 30, "2GiB"),
    ],
)
def test_sizes_are_read_and_written_as_prometheus_does(text: str, size: int, written: str) -> None:
    assert Size.parse(text) == size
    assert str(Size.parse(text)) == written


def test_a_size_needs_a_unit() -> None:
    with pytest.raises(ValueError, match="units: unknown unit  in 100"):
        Size.parse("100")


def test_secrets_are_never_shown() -> None:
    client = load(
        "{basic_auth: {username: me, password: open-sesame}, proxy_url: 'http://me:open-sesame@proxy:1/'}", HttpClient
    )
    assert client.basic_auth is not None
    assert client.basic_auth.password.reveal() == "open-sesame"
    shown = [
        repr(client),
        dump(client),
        str(client.basic_auth.password),
        f"{client.basic_auth.password}",
        f"{client.proxy.proxy_url}",
    ]
    assert not any("sesame" in text for text in shown)
    assert str(Secret("")) == ""
    assert Url("http://me:pass@host/x").parts.password == "pass"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("{basic_auth: {user: me}}", "line 1: field user not found in type config.plain"),
        (
            "follow_redirects: true\nfollow_redirects: false",
            "line 2: field follow_redirects already set in type config.plain",
        ),
        ("follow_redirects: maybe", "line 1: cannot unmarshal !!str `maybe` into bool"),
        ("follow_redirects: [1]", "line 1: cannot unmarshal !!seq into bool"),
        ("oauth2: nonsense-words", "line 1: cannot unmarshal !!str `nonsens...` into config.plain"),
        ("a: [1\nb: 2", "yaml: line 2"),
        ("&a {basic_auth: *a}", "yaml"),
        ("{basic_auth: {username: a}, bearer_token: b}", "at most one of basic_auth, oauth2, bearer_token"),
        ("{authorization: {type: Basic}}", 'authorization type cannot be set to "basic"'),
        ("{tls_config: {cert_file: a}}", "exactly one of key or key_file must be configured"),
        ("{oauth2: {client_id: a}}", "oauth2 token_url must be configured"),
        ("{no_proxy: a}", "if no_proxy is configured, proxy_url must also be configured"),
        ("{http_headers: {host: {values: [a]}}}", 'setting header "Host" is not allowed'),
    ],
)
def test_what_prometheus_refuses_is_refused_in_its_words(text: str, words: str) -> None:
    with pytest.raises(SettingsError) as caught:
        load(text, HttpClient)
    assert words in str(caught.value)


def test_every_mismatch_is_told_at_once() -> None:
    with pytest.raises(SettingsError) as caught:
        load("one: 1\nfollow_redirects: 7\ntwo: 2", HttpClient)
    assert str(caught.value).count("\n") == 3


def test_merged_mappings_give_what_is_not_said() -> None:
    client = load(
        "basic_auth: &me {username: me, password: a}\noauth2:\nhttp_headers: {<<: {x: {values: [a]}}}", HttpClient
    )
    assert client.basic_auth is not None
    assert client.http_headers["x"].values == ["a"]
    assert client.oauth2 is None


def test_files_are_meant_from_the_directory_of_the_configuration() -> None:
    client = load("{bearer_token_file: token, tls_config: {ca_file: /abs/ca}}", HttpClient)
    place_files(client, "/etc/prometheus")
    assert client.authorization is not None
    assert client.authorization.credentials_file == "/etc/prometheus/token"
    assert client.tls_config.ca_file == "/abs/ca"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("http://me:hunter2@host:x/", "\"http://me:xxxxx@host:x/\": Port could not be cast to integer value as 'x'"),
        ("http://me:hunter2@[::1/", '"http://me:xxxxx@[::1/": Invalid IPv6 URL'),
        ("http://me:hunter/2@host/", '"http://me:xxxxx@host/": invalid userinfo'),
        ("http://me:h@unter\u21002@host/", '"http://me:xxxxx@host/": invalid userinfo'),
        ("://me:hunter2@host", '"://me:xxxxx@host": missing protocol scheme'),
        ("http://me@host:x/", "\"http://me@host:x/\": Port could not be cast to integer value as 'x'"),
    ],
)
def test_the_error_of_a_malformed_url_hides_its_password(text: str, message: str) -> None:
    with pytest.raises(ValueError, match="parse") as caught:
        Url.parse(text)
    assert str(caught.value) == f"parse {message}"
    assert caught.value.__context__ is None
