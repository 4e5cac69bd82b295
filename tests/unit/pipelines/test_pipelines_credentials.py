"""Provenance tells where the source was, not how to get in."""

from sextant.addons.pipelines.chains.provenance import without_credentials


def test_passwords_and_tokens_leave_urls():
    kept = ["https://example.com/r@main", "oci://app@sha256:0", 1]
    found = without_credentials(
        {"uri": "git+https://me:p@ss@example.com/r", "more": ["http://token@example.com", *kept]}
    )
    assert found == {"uri": "git+https://example.com/r", "more": ["http://example.com", *kept]}
