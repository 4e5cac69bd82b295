"""What is known of custom resources without their CRDs."""

import pytest

from sextant._tools.plan.gitops.schemas import is_surely_valid
from sextant._tools.plan.made_secrets import made_secret
from tests.support.argo_cd import application
from tests.support.gitops_plans import flux_object, kustomization, release
from tests.support.plans import manifest

URL = "https://git.test/a"


def repository(**spec):
    return flux_object("source", "GitRepository", "a", url=URL, interval="1m", **spec)


def beta(obj):
    return obj | {"apiVersion": f"{obj['apiVersion']}beta2"}


@pytest.mark.parametrize(
    ("old", "new", "is_valid"),
    [
        (None, kustomization("a", interval="1h30m", dependsOn=[{"name": "b"}]), True),
        (None, kustomization("a"), False),
        (None, kustomization("a", interval="1d"), False),
        (None, kustomization("a", interval="1m", wiat=True), False),
        (None, kustomization("a", interval="1m", postBuild={"substitute": {"A": 1}}), False),
        (None, kustomization("a", interval="1m") | {"apiVersion": "kustomize.toolkit.fluxcd.io/v9"}, False),
        (release("a", interval="1m", novel=1), release("a", interval="2m", novel=1), True),
        (release("a", interval="1m", novel=1), release("a", interval="1m", novel=2), False),
        (None, release("a", interval="1m", install={"remediation": {"retries": True}}), False),
        (None, application(), True),
        (None, application(source={"targetRevision": 1.2}), False),
        (None, kustomization("a", interval="1m", wiat=None), False),
        (None, kustomization("a", interval="1m", deletionPolicy="Orphan"), False),
        (None, release("a", interval="1m", maxHistory=1 << 63), False),
        (None, release("a", interval="1m", chartRef={"kind": "HelmChart", "name": "a"}), False),
        (None, release("a", interval="1m", valuesFrom=[{"kind": "Secret", "name": "a", "targetPath": "é"}]), False),
        (repository(suspend=True), repository(suspend=1), False),
        (repository(provider="aws", serviceAccountName="a"), repository(serviceAccountName="a"), False),
        (repository(suspend=True), repository(), True),
        (None, release("a", interval="1m", commonMetadata={"labels": {"a": "b"}}), False),
        (beta(release("a")), beta(release("a", maxHistory=1)), False),
        (None, beta(release("a", interval="1m")), False),
    ],
)
def test_only_known_fields_and_values_are_surely_valid(old, new, is_valid):
    assert is_surely_valid(old, new) == is_valid


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        ({}, ("a", {"fetched"})),
        ({"name": "b", "template": {"data": {"made": ""}}}, ("b", {"made"})),
        ({"template": {"data": {"made": ""}, "mergePolicy": "Merge"}}, ("a", {"made", "fetched"})),
        ({"creationPolicy": "Merge"}, None),
    ],
)
def test_the_secret_of_an_external_secret(target, expected):
    spec = {"target": target, "data": [{"secretKey": "fetched"}]}
    made = made_secret(manifest("external-secrets.io/v1", "ExternalSecret", "a", spec=spec))
    assert (made and (made.ref.name, made.keys)) == expected
