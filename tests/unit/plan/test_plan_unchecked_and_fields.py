"""What a report says of given writes: their fields, and what about them was not judged."""

import hashlib
from unittest import mock

import pytest

from sextant._shared.kube.client.resources import CRONJOBS, INGRESSES, NAMESPACES, SERVICES
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan import fields
from sextant._tools.plan.caveats import Caveat, SkippedCheck, StandingLimit
from sextant._tools.plan.consequences.analysis import analyze
from sextant._tools.plan.consequences.restarts import changed_fields
from sextant._tools.plan.consequences.transition import Transition, Update
from sextant._tools.plan.consequences.unchecked import tied_to_change
from sextant._tools.plan.formats import as_json, as_text, scrubbed
from sextant._tools.plan.model import Applied, Gap, Snapshot
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.report import Unchecked
from tests.support.plans import deployment, manifest, service


def placed(obj, **labels):
    return obj | {"metadata": obj["metadata"] | {"namespace": "shop", "uid": str(ObjectRef.of(obj)), "labels": labels}}


def web(**container):
    return placed(deployment("web", 0, container))


def settings(name="settings", labels=None, **data):
    return placed(manifest("v1", "ConfigMap", name, data=data), **(labels or {}))


def transition(*pairs, gaps=(), **applied):
    source = Snapshot("test", {}, 0, gaps=list(gaps))
    written = {ObjectRef.of(new): "changed" for _, new in pairs}
    updates = [Update(old, new, new) for old, new in pairs]
    return Transition(source, [old for old, _ in pairs], updates, Applied(written=written, **applied))


def unchecked(*pairs, **options):
    return [one.what for one in analyze(transition(*pairs, **options)).not_checked]


def test_a_plain_change_shows_its_fields_and_has_no_caveat():
    assert as_text(analyze(transition((settings(url="http://a"), settings(url="http://b"))))).splitlines() == [
        "Changes:",
        "  ~ configmap/settings in shop",
        "      ~ data.url: http://a -> http://b",
        "",
        "Plan: no problems. 0 to create, 1 to change, 0 to delete, 0 to restart.",
    ]


def test_flags_are_shown_by_name_and_passwords_are_not():
    old = web(args=["--kept", "--port", "80"])
    new = web(args=["--kept", "--password", "hunter2"], env=[{"name": "DB_PASSWORD", "value": "hunter2"}])
    report = analyze(transition((old, new)))
    assert "-     --port 80\n      +     --password ***\n" in as_text(report)
    assert "env[DB_PASSWORD].value (value not shown)" in as_text(report)
    assert "hunter2" not in as_json(report)


@pytest.mark.parametrize(
    "value", ["correct-horse", "correct-horse\nbattery", "correct-horse " * 99 + "staple"], ids=len
)
def test_a_secrets_value_is_masked_in_other_objects(value):
    redactor = Redactor()
    redactor.secret({"stringData": {"a": value}})
    report = analyze(transition((settings(text="a"), settings(text=value))), scrub=redactor.scrub)
    assert "correct-horse" not in as_json(scrubbed(report, redactor))


def test_version_labels_are_folded():
    pairs = [[settings(f"n{number}", {"helm.sh/chart": chart}) for chart in ("a-1", "a-2")] for number in range(40)]
    pairs[-1][1]["data"] = {"size": "large"}
    text = as_text(analyze(transition(*pairs)))
    assert (text.count("a-1 -> a-2"), text.count("~ configmap/")) == (1, 1)
    assert "+ data.size: large" in text


def test_an_image_with_a_line_break_is_shown_escaped():
    causes = changed_fields(transition((web(), web(image="app:2\nb"))), ObjectRef.of(web()))
    assert causes == (r'spec.containers[main].image: app:1 -> "app:2\nb"',)


def test_a_custom_resource_is_not_checked_unless_it_was_followed():
    pair = [placed(manifest("helm.toolkit.fluxcd.io/v2", "HelmRelease", "web", spec={"a": a})) for a in (1, 2)]
    text = as_text(analyze(transition(pair)))
    assert "--gitops" in text
    assert "Plan: not fully checked." in text
    assert text.endswith("Not checked: what HelmReleases deploy.")
    followed = analyze(transition(pair, followed={ObjectRef.of(pair[0])}))
    assert (followed.not_checked, followed.not_run) == ([], [])


def test_what_could_not_be_read_counts_only_if_the_change_needs_it():
    needs_secret = web(), web(envFrom=[{"secretRef": {"name": "db"}}])
    gaps = [Gap("nodes", "", "forbidden"), Gap("secrets", "shop", "forbidden")]
    assert unchecked((settings(), settings(a="b")), gaps=gaps) == []
    assert unchecked(needs_secret, gaps=gaps) == ["missing Secrets and keys"]
    assert unchecked(needs_secret, gaps=[Gap("secrets", "other", "forbidden")]) == []


@pytest.mark.parametrize(
    "values",
    [
        {"credentials": {"admin": "hunter2"}},
        {"secret": {"data": {"a": "hunter2"}}},
        {"extra": {"stringData": {"a": "hunter2"}}},
        {"env": [{"key": "DB_PASSWORD", "value": "hunter2"}]},
        {"url": "https://hunter2@git.test/a"},
        {"file": "[OUTPUT]\n    HTTP_Passwd   hunter2\n"},
        {"file": "create user a identified by 'hunter2';"},
        {"file": '<property name="password" value="hunter2"/>'},
    ],
)
def test_a_value_is_masked_by_its_surroundings(values):
    specs = {}, {"values": values | {"tlsSecret": {"secretName": "visible"}}}
    pair = [placed(manifest("helm.toolkit.fluxcd.io/v2", "HelmRelease", "web", spec=spec)) for spec in specs]
    text = as_json(analyze(transition(pair)))
    assert "visible" in text
    assert "hunter2" not in text


@pytest.mark.parametrize(("host", "is_problem"), [("shop.example.com", False), ("other.example.com", True)])
def test_a_host_may_move_to_a_route_of_an_unknown_kind(host, is_problem):
    paths = [{"path": "/", "backend": {"service": {"name": "web", "port": {"number": 80}}}}]
    rules = [{"host": "shop.example.com", "http": {"paths": paths}}]
    old = placed(manifest("networking.k8s.io/v1", "Ingress", "web", spec={"rules": rules}))
    new = placed(
        manifest("traefik.io/v1alpha1", "IngressRoute", "web", spec={"routes": [{"match": f"Host(`{host}`)"}]})
    )
    spec = web(env=[{"name": "SHOP_URL", "value": "https://shop.example.com"}])["spec"]["template"]["spec"]
    client = placed(manifest("v1", "Pod", "client", spec=spec, status={"phase": "Running"}))
    applied = Applied(written={ObjectRef.of(old): "deleted", ObjectRef.of(new): "created"})
    updates = [Update(old, None, old), Update(None, new, new)]
    source = Snapshot("test", {}, 0, served=[INGRESSES])
    assert bool(analyze(Transition(source, [old, client], updates, applied)).problems) == is_problem


def test_the_summary_keeps_dots_that_make_no_link():
    report = analyze(transition(not_checked=[Unchecked("example.helm at www.a.test", "")]))
    assert as_text(report).endswith("Not checked: example.helm at www?a.test.")


def test_the_annotations_of_a_new_ingress_are_not_checked():
    new = placed(manifest("networking.k8s.io/v1", "Ingress", "web", spec={}))
    new["metadata"]["annotations"] = {"nginx.ingress.kubernetes.io/rewrite-target": "/"}
    applied = Applied(written={ObjectRef.of(new): "created"})
    report = analyze(Transition(Snapshot("test", {}, 0), [], [Update(None, new, new)], applied))
    assert [one.what for one in report.not_checked] == ["Ingress annotations"]


def deletion(*objects, kept=(), gaps=()):
    applied = Applied(written=dict.fromkeys(map(ObjectRef.of, objects), "deleted"))
    updates = [Update(obj, None, obj) for obj in objects]
    source = transition(gaps=gaps).source
    source.served += [SERVICES, CRONJOBS]
    return analyze(Transition(source, [*objects, *kept], updates, applied))


def test_a_remaining_operator_may_restore_its_service():
    owner, owned = placed(manifest("example.com/v1", "Widget", "db")), placed(service("db"))
    reference = {"apiVersion": "example.com/v1", "kind": "Widget", "name": "db", "controller": True}
    owned["metadata"]["ownerReferences"] = [reference | {"uid": owner["metadata"]["uid"]}]
    spec = web(env=[{"name": "DB_URL", "value": "http://db:80"}])["spec"]["template"]["spec"]
    client = placed(manifest("v1", "Pod", "client", spec=spec, status={"phase": "Running"}))
    restored = deletion(owned, kept=[client, owner])
    assert not restored.problems
    assert "widget/db may provide it" in as_text(restored)
    assert "connection" in [one.category for one in deletion(owned, owner, kept=[client]).problems]


def test_the_type_of_a_caveat_decides_the_verdict():
    caveats = [SkippedCheck("Any words.", what="devices"), Caveat("Devices were not allocated.")]
    report = analyze(transition(), caveats)
    assert report.not_checked == [Unchecked("devices", "Any words.")]
    assert all(caveat.text in as_json(report) for caveat in caveats)


def test_a_repeated_warning_is_shown_once_and_is_standing_only_if_it_was_the_first_time():
    warnings = [Caveat("new"), StandingLimit("old"), StandingLimit("new"), Caveat("old")]
    report = analyze(Transition(Snapshot("test", {}, 0), [], [], Applied(warnings=warnings)))
    assert (report.warnings, report.standing) == (["new", "old"], ["old"])


def digest_of(gap, *pairs):
    change = transition(*pairs)
    report = analyze(change)
    report.not_checked = [gap]
    return tied_to_change(report, change, str)[0].digest


WEBHOOK_GAP = Unchecked("webhooks", "it may refuse the change")


def test_a_gaps_digest_follows_a_pod_that_the_change_writes():
    def pod(image):
        return placed(manifest("v1", "Pod", "web", spec=web(image=image)["spec"]["template"]["spec"], status={}))

    assert digest_of(WEBHOOK_GAP, (pod("a:1"), pod("a:2"))) != digest_of(WEBHOOK_GAP, (pod("a:1"), pod("a:3")))


def test_the_digest_of_a_written_policys_gap_follows_what_it_judges():
    old, new = (placed(manifest("kyverno.io/v1", "Policy", "tags", spec={"size": size})) for size in (1, 2))
    gap = Unchecked("enforcing policies", "it may refuse configmap/settings", ObjectRef.of(new))
    assert len({digest_of(gap, (old, new), (settings(), settings(size=size))) for size in "12"}) == 2


@pytest.mark.parametrize(
    "long",
    [
        lambda last: {f"key{number}": "1" for number in range(300)} | dict([last.split(": ")]),
        lambda last: {"file": "line\n" * 100 + last},
        lambda last: {"file": "word " * 500 + last},
    ],
)
def test_a_gaps_digest_follows_what_the_report_cuts_but_not_its_secrets(long):
    def digest(last):
        return digest_of(WEBHOOK_GAP, (settings(), settings(**long(last))))

    assert digest("size: 1") != digest("size: 2")
    assert digest("password: hunter2") == digest("password: hunter3")


def keyed_by(*keys):
    return {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": list(keys), "items": {}}


@pytest.mark.parametrize(
    ("spec", "schema"),
    [
        ({"all": [{"key": "password", "value": "hunter2"}, {"key": "a"}]}, {"all": keyed_by("key", "value")}),
        (
            {"credentials": {"all": [{"code": "hunter2"}, {"code": "a"}]}},
            {"credentials": {"properties": {"all": keyed_by("code")}}},
        ),
        ({"netrc": "machine git.test login ci password hunter2"}, {}),
    ],
)
def test_a_created_object_shows_no_secret_in_a_path_or_a_login(spec, schema):
    obj = manifest("db.test/v1", "Database", "main", spec=spec)
    write = fields.changed(ObjectRef.of(obj), None, obj, str, {"properties": {"spec": {"properties": schema}}})
    assert write.fields
    assert "hunter2" not in str(write)


@pytest.mark.parametrize("removed", [30, 100, 400])
def test_a_long_diff_shows_its_first_added_line(removed):
    old = "".join(f"line {number}\n" for number in range(removed))
    assert "+     new" in as_text(analyze(transition((settings(file=old), settings(file="new\nend\n")))))


def test_a_gaps_digest_cannot_be_computed_without_the_cluster():
    def digest(uid):
        change = transition((settings(), settings(a="b")))
        change.source.objects[NAMESPACES] = [{"metadata": {"name": "shop", "uid": uid}}]
        report = analyze(change)
        report.not_checked = [Unchecked("encrypted values", "", digest="of a secret")]
        return tied_to_change(report, change, str)[0].digest

    assert digest("a") == digest("a") != digest("b")


@pytest.mark.parametrize(
    ("rule", "fields", "is_gap"),
    [
        ({}, {}, True),
        ({"scope": "Cluster"}, {}, False),
        ({"apiVersions": ["v2"]}, {}, True),
        ({"apiVersions": ["v2"]}, {"matchPolicy": "Exact"}, False),
        ({}, {"matchConditions": [{"name": "a", "expression": "object.metadata.name == 'other'"}]}, False),
        ({}, {"matchConditions": [{"name": "a", "expression": "object.metadata.name == 'settings'"}]}, True),
        ({}, {"matchConditions": [{"name": "a", "expression": "request.userInfo.username == 'a'"}]}, True),
    ],
)
def test_a_webhook_that_cannot_match_is_no_gap(rule, fields, is_gap):
    rules = [{key: ["*"] for key in ("apiGroups", "apiVersions", "operations", "resources")} | rule]
    webhooks = [{"name": "a.test", "rules": rules, "clientConfig": {"url": "https://a.test"}, **fields}]
    change = transition((settings(), settings(a="b")))
    change.baseline.append(
        manifest("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "a", webhooks=webhooks)
    )
    assert [gap.what for gap in analyze(change).not_checked] == ["webhooks"] * is_gap


def test_an_unused_middleware_may_go_but_a_secret_may_be_found_by_its_labels():
    middleware = deletion(placed(manifest("traefik.io/v1alpha1", "Middleware", "auth")))
    assert (middleware.problems, middleware.not_checked, len(middleware.notes)) == ([], [], 1)
    assert deletion(placed(manifest("bitnami.com/v1alpha1", "SealedSecret", "login"))).problems


def test_a_secret_may_go_with_its_last_user_only_if_all_users_were_read():
    sealed = placed(manifest("bitnami.com/v1alpha1", "SealedSecret", "login"))
    user = web(envFrom=[{"secretRef": {"name": "login"}}])
    assert not deletion(sealed, user).problems
    assert deletion(sealed, user, gaps=[Gap("cronjobs.batch", "", "forbidden")]).problems


def test_a_deletion_that_a_finalizer_holds_still_calls_the_webhooks_of_deletions():
    rules = [{key: ["*"] for key in ("apiGroups", "apiVersions", "resources")} | {"operations": ["DELETE"]}]
    webhooks = [{"name": "a.test", "rules": rules, "clientConfig": {"url": "https://a.test"}}]
    held = settings()
    held["metadata"] |= {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["a.test/hold"]}
    change = transition((settings(), held))
    change.applied.written[ObjectRef.of(held)] = "deleted"
    change.baseline.append(
        manifest("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "a", webhooks=webhooks)
    )
    assert "webhooks" in [gap.what for gap in analyze(change).not_checked]


def test_hundreds_of_gaps_cost_one_slow_hash_and_follow_each_change():
    def digests(last):
        change = transition((settings(), settings(a="b")))
        report = analyze(change)
        report.not_checked = [Unchecked("encrypted values", "", digest=str(number)) for number in (*range(200), last)]
        return {gap.digest for gap in tied_to_change(report, change, str)}

    with mock.patch("hashlib.scrypt", wraps=hashlib.scrypt) as scrypt:
        first = digests("a")
    assert scrypt.call_count == 1
    assert first == digests("a")
    assert first.isdisjoint(digests("b"))


@pytest.mark.parametrize(("kind", "operation"), [("Pod", "CREATE"), ("ConfigMap", "CREATE"), ("ConfigMap", "DELETE")])
def test_an_object_that_comes_and_goes_calls_webhooks(kind, operation):
    rules = [
        {"apiGroups": [""], "apiVersions": ["*"], "resources": [f"{kind.lower()}s"], "operations": [operation]},
    ]
    webhooks = [{"name": "a.test", "rules": rules, "clientConfig": {"url": "https://a.test"}}]
    passing = placed(manifest("v1", kind, "hook", spec={"containers": []}))
    change = transition((settings(), settings(a="b")))
    change.updates.extend([Update(None, passing, passing), Update(passing, None, passing)])
    if kind != "Pod":
        change.applied.written[ObjectRef.of(passing)] = "deleted"
    change.baseline.append(
        manifest("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "a", webhooks=webhooks)
    )
    assert [gap.what for gap in analyze(change).not_checked] == ["webhooks"]


@pytest.mark.parametrize(
    ("edit", "is_gap"),
    [
        ({"exclusionList": ["a", "TLS.*timeout"]}, False),
        ({"inclusionList": ["b"], "eventSeverity": "error"}, False),
        ({"exclusionList": ["(?<!a)b"]}, True),
        ({"exclusionList": [1]}, True),
        ({"exclusionList": [], "providerRef": {"name": "other"}}, True),
        ({"suspend": True}, True),
    ],
)
def test_only_the_filters_of_a_flux_alert_need_no_controller(edit, is_gap):
    spec = {"exclusionList": ["a"]}
    version = "notification.toolkit.fluxcd.io/v1beta3"
    pair = [placed(manifest(version, "Alert", "all", spec=one)) for one in (spec, spec | edit)]
    assert [what for what in unchecked(pair) if what != "references"] == ["Alert objects"] * is_gap
    assert "custom resources' schemas" in unchecked(pair, gaps=[Gap("customresourcedefinitions", "", "forbidden")])


@pytest.mark.parametrize("may_expand", [True, False])
def test_a_name_with_a_variable_that_may_yet_be_expanded_is_a_gap(may_expand):
    def route(name, parent):
        spec = {"parentRefs": [{"name": parent}]}
        return placed(manifest("gateway.networking.k8s.io/v1", "HTTPRoute", name, spec=spec))

    change = transition(
        *((route(name, "main"), route(name, parent)) for name, parent in (("new", "${GATEWAY}"), ("typo", "mian"))),
        may_expand_variables=may_expand,
    )
    change.baseline.extend(
        [route("old", "${GATEWAY}"), placed(manifest("gateway.networking.k8s.io/v1", "Gateway", "main", spec={}))]
    )
    report = analyze(change)
    assert [one.object.name for one in report.problems] == (["typo"] if may_expand else ["new", "typo"])
    assert [one.object.name for one in report.existing] == ([] if may_expand else ["old"])
    assert [gap.object.name for gap in report.not_checked if "${GATEWAY}" in gap.reason] == ["new"] * may_expand


def test_a_generated_config_map_is_compared_with_the_one_that_it_replaces():
    def generated(suffix, size):
        return settings(f"values-{suffix}", text="same\n" * 50 + f"size: {size}\npassword: hunter{size}\n")

    old, new, other = generated("kbdb459b49", 1), generated("4f6f6cg26b", 2), generated("production", 3)
    written = {ObjectRef.of(old): "deleted", ObjectRef.of(new): "created", ObjectRef.of(other): "created"}
    applied = Applied(written=written, manifests={ObjectRef.of(obj): obj for obj in (new, other)})
    updates = [Update(old, None, old), Update(None, new, new), Update(None, other, other)]
    report = scrubbed(analyze(Transition(Snapshot("test", {}, 0), [old], updates, applied)), Redactor())
    text = " ".join(as_text(report).split())
    assert text.count("compared with configmap/values-kbdb459b49") == 1
    assert "- size: 1" in text
    assert "+ size: 2" in text
    assert "hunter" not in text + as_json(report)
    assert as_json(report).count('"predecessor"') == 1
