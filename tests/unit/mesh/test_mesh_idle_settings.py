"""Which fields of a MeshConfig take effect, and what is said of the others."""

import pytest

from sextant._systems.mesh.model.refused_settings import REFUSED_MESH_FIELDS, REFUSED_PROXY_FIELDS
from sextant._systems.mesh.model.settings import MeshSettings, SettingsError, read_settings
from sextant._systems.mesh.model.without_effect import MESH_FIELDS, PROXY_FIELDS, explained


def test_each_listed_field_is_ignored_with_its_reason():
    texts = {f"{name}: 1": reason for name, reason in MESH_FIELDS.items()}
    texts |= {f"defaultConfig: {{{name}: 1}}": reason for name, reason in PROXY_FIELDS.items()}
    for text, reason in texts.items():
        _, idle = read_settings(text, MeshSettings())
        assert reason in explained(idle)


def test_a_restriction_holds_under_its_protobuf_name():
    text = "{outbound_traffic_policy: {mode: REGISTRY_ONLY}, mesh_mTLS: {minProtocolVersion: TLSV1_3}}"
    settings, idle = read_settings(text, MeshSettings())
    assert not idle
    assert settings.outbound_traffic_policy == {"mode": "REGISTRY_ONLY"}
    assert settings.mesh_mtls.min_protocol_version == "TLSV1_3"


@pytest.mark.parametrize(
    "text",
    [
        *(f"{name}: [1]" for name in REFUSED_MESH_FIELDS),
        *(f"defaultConfig: {{{name}: [1]}}" for name in REFUSED_PROXY_FIELDS),
        "discovery_selectors: [{matchLabels: {a: b}}]",
        "verifyCertificateAtClient: false",
    ],
)
def test_a_field_that_protects_or_changes_a_result_is_refused(text):
    with pytest.raises(SettingsError, match="is not supported, so remove it"):
        read_settings(text, MeshSettings())


def test_a_refused_field_may_ask_for_what_is_done_anyway():
    text = "{discoverySelectors: [], verifyCertificateAtClient: true, defaultConfig: {statusPort: 15020}}"
    assert read_settings(text, MeshSettings())[1] == []
