"""Provenance tells where the source was, not how to get in."""

from sextant._cluster.addons.pipelines.chains.provenance import without_credentials


def test_passwords_and_tokens_leave_urls():
    kept = ["https://example.com/r@main", "oci://app@sha256:0", 1]
    found = without_credentials(
        {"uri": "git+https://me:p@ss@example.com/r", "more": ["http://token@example.com", *kept]}
    )
    assert found == {"uri": "git+https://example.com/r", "more": ["http://example.com", *kept]}


def test_a_password_with_a_slash_is_told_from_a_port_and_a_path():
    for password in ("a/b", "/a", "1a/b+c==", "a?b#c", "a/b@c"):
        assert without_credentials(f"https://me:{password}@example.com/r@main") == "https://example.com/r@main"
    assert without_credentials("redis://:a/b@cache/0") == "redis://cache/0"
    kept = [f"https://{host}/r@main" for host in ("example.com:8443", "[::1]:8443", "example.com:$(params.port)")]
    kept += ["docker://app:v1@sha256:0", "ssh://git@example.com:22/r"]
    assert without_credentials(kept) == kept
