"""One table of secrets, for everything that shows or keeps text."""

import re
from importlib.resources import files
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._cluster.addons.pipelines.chains.provenance import without_credentials
from sextant._cluster.outbound import _redacted
from sextant._shared.foundation.secrets import is_secret_name, mask_secrets, may_name_secret
from sextant._shared.kube.kinds.changes import FieldChange
from sextant._shared.kube.kinds.workloads.diff import diff, mask, masked_again
from sextant._shared.promlib.config.scalars import Url
from sextant._systems.collector.confmap.decoding import encode
from sextant._tools.diagnosis.engine import diagnose
from sextant._tools.diagnosis.wording import shorten
from sextant._tools.plan.formats import conceal
from sextant._tools.plan.redaction import Redactor
from sextant._tools.project.deploying.excerpts import excerpt
from sextant._tools.testkit import report
from tests.support.applications import obj, template
from tests.unit.diagnosis.test_diagnosis_rules import crash, env, snapshot

HIDDEN = "hunter2"
SECRET_NAMES = """DB_PASS MYSQL_PWD PRIVATE_KEY ENCRYPTION_KEY GPG_PASSPHRASE DB_PASSWORD_PROD API_TOKEN_2 PGPASSWORD
SECRET_KEY_BASE adminPassword apiKey DBPASS tls.key credentials Authorization REDIS_AUTH client_secret SECRETKEY
DB_PASSWORD_USER_SERVICE JWT_SECRET_AUTH_SERVICE API_KEY_PAYMENT_PROVIDER DB_PASSWORD_FILE_SERVICE SECRET_URL API_TOKENS
JWTKEY TS_AUTHKEY HASH_SALT LDAP_BINDPW MQTT_PSW rootpw DB_PSWD DBPW_PROD ADMIN_PWRD
DB_PASSWORD_TOKEN_SERVICE DB_PASSWORD_REPLICA_HOST API_KEY_LIVE_MODE PASSWORDPROD DB_PASSW AUTHORIZATION_VALUE"""
OTHER_NAMES = """secretName DB_PASSWORD_FILE TOKEN_TTL token_url topologyKey key MAX_TOKENS TOKENIZER BYPASS
PASSENGER_ENV KEYCLOAK_REALM InvalidTokenError external-secrets.io/owner TOKEN_SERVICE TOKEN_SERVICE_URL secretKeyRef
CREDENTIALS_PROVIDER SECRET_KEY_FILE PASSWORD_MIN_LENGTH AWS_SECRET_ACCESS_KEY_FILE PASSWORDLESS
LDAP_BINDPW_FILE UPWARD PWM_PIN HTTPSWITCH"""
URLS = ["postgres://app:%s@db/shop", "redis://:%s@cache", "https://app:p@%s@host/", "https://a@b.test:%s@host"]
TEXTS = [
    *URLS,
    "amqp://app:a/%s@queue",
    "amqp://app:a@b/%s@queue/vhost",
    "amqp://app:a/b@c/%s@queue",
    "GET https://maps.test/a?key=%s&q=1",
    "GET /a?q=1&key=%s",
    "[('user', 'app'), ('password', 'two %s')]",
    "[(b'authorization', b'Basic %s')]",
    "password=('two %s',)",
    "get(url, auth=('app', '%s'))",
    "app:%s@tcp(db:3306)/shop",
    "jdbc:mysql://db/shop?user=app&password=%s",
    "Server=db;Pwd=%s;",
    "connecting with password: %s to db",
    "DB_PASSWORD_PROD='two %s'",
    'config {"apiKey": "a \\" %s"}',
    'msg="{\\"token\\":\\"%s\\"}"',
    "config {User:app Password:%s}",
    "['password' => '%s']",
    "Authorization: Basic %s",
    "authorization: bearer %s",
    "Authorization: ApiKey %s",
    'headers {"Authorization":["Basic %s"]}',
    "map[Authorization:[Basic %s]]",
    "Cookie: theme=dark; session=%s",
    'config {"auths":{"r.test":{"auth":"%s"}}}',
    "<password>%s</password>",
    "password=b'two %s'",
    "\x1b[36mpassword\x1b[0m=%s",
    "curl --user app:%s",
    "docker login -u app -p %s",
    "GET https://store.test/a?sv=1&sig=%s",
    'env [{"name":"DB_PASS","value":"%s"}]',
    'spec.password: Invalid value: "%s": too short',
    "serve --db-password %s",
    'args ["--token","%s"]',
    "mysql -u root -p%s shop",
    "redis-cli -h cache -a %s ping",
    "CREATE USER app IDENTIFIED BY '%s'",
    "curl -H x-api-key:%s",
    "requirepass %s",
    "using ghp_%sabcdefghijklmnop",
    "eyJhbGciOiJub25lIn0.%s.c",
    "Zq8XK%sRT4bWQmLP0",
    "-----BEGIN PRIVATE KEY----- %s",
]
YAML = [
    "password:\n  %s",
    "db:\r\n  password: |-\r\n    a: b\r\n\r\n    c: %s\r",
    "api_keys:\n- one\n- %s",
    "- name: DB_PASS\n  value: two %s",
    '{\n  "name": "DB_PASS",\n  "value": "%s"',
    "- name: DB_PASS\n  value: >\n    %s",
]
HARMLESS = [
    "secret:\n  secretName: db",
    "cannot read the token:\n  connection refused",
    "- name: DB_PASS\n  valueFrom: {}\n- name: PORT\n  value: 80",
    "taint key=dedicated, keys ['password', 'user']",
    'password authentication failed for user "app"',
    "Access denied for user 'app'@'web' (using password: YES)",
    "cannot fetch token: connection refused",
    "open /run/secrets/password: permission denied",
    "secret/db-password: Secret db-password has no key password",
    "jwt.InvalidTokenError: Signature has expired",
    "ghcr.io/acme/external-secrets:v1.2 http://token:8080/ http://npm:4873/@acme/ui",
    "serve --password=$(DB_PASSWORD) --token-file /etc/token --no-password --verbose",
    "sh: DB_PASSWORD: parameter not set",
    "system:serviceaccount:external-secrets:default runs token-api:main",
    "Add the key password: kubectl edit secret/db",
    "mkdir -p data",
    "docker run --user 1000:1000 -p 80:80 web",
    "usage: login <password> <host>",
    "Authorization: token expired",
    "Http2ConnectionHandlerBuilder web-7d4b9c8f6d-x2x7q 4bf92f3577b34da6a3ce929d0e0e4736",
]


def history(**container):
    return str(diff(None, obj("Pod", "web", spec=container)))


def reported(**container):
    return str(report._redacted(obj("Pod", "web", spec=container)))


def rollout(**container):
    """What ``why`` says of a new revision on a cluster without a history."""
    owners = [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": True}]
    metadata = {"name": "web", "ownerReferences": owners}
    revisions = [
        {"kind": "ControllerRevision", "metadata": metadata, "revision": number, "data": {"spec": {"template": pod}}}
        for number, pod in enumerate([template("web", "", None), template("web", "", None, **container)], 1)
    ]
    text = str(diagnose(snapshot(crash("bye"), revisions)))
    assert f"containers[web].{next(iter(container))}" in text
    return text


def shown(text):
    return {
        "history": history(args=[text]),
        "why, of a rollout": rollout(args=[text]),
        "why, of a log": str(diagnose(snapshot(crash(text)))),
        "dev": excerpt([text], 1)[0],
        "plan": conceal(text, Redactor()),
        "test --report": reported(args=[text]),
        "print-config": encode(text),
    }


@pytest.mark.parametrize("name", [*SECRET_NAMES.split(), *OTHER_NAMES.split()])
def test_all_agree_on_a_name(name):
    is_secret = name in SECRET_NAMES.split()
    assert is_secret_name(name) == is_secret
    assert may_name_secret(name) or not is_secret
    variables = env(**{name: HIDDEN})
    outputs = [history(env=variables), rollout(env=variables), str(encode({"config": [{name: HIDDEN}]}))]
    outputs.append(reported(env=variables))
    outputs += shown(f"{name}={HIDDEN}").values()
    assert [HIDDEN not in output for output in outputs] == [is_secret] * len(outputs)


@pytest.mark.parametrize("text", TEXTS)
def test_nobody_shows_a_secret(text):
    assert [user for user, output in shown(text % HIDDEN).items() if HIDDEN in output] == []


@pytest.mark.parametrize("url", URLS)
def test_nobody_shows_the_password_of_a_url(url):
    assert HIDDEN not in " ".join(str(show(url % HIDDEN)) for show in (Url, _redacted, without_credentials))


@pytest.mark.parametrize("args", [["--password", "a %s"], ["/bin/mysql", "-p%s"], ["redis-cli", "-a", "%s"]])
def test_an_option_and_its_value_may_be_separate_arguments(args):
    args = [argument.replace("%s", HIDDEN) for argument in args]
    assert HIDDEN not in history(args=args) + rollout(args=args) + reported(args=args)


@pytest.mark.parametrize("text", HARMLESS)
def test_what_explains_a_failure_stays(text):
    assert mask_secrets(text) == text


def test_a_variables_value_is_masked_where_a_log_repeats_it():
    (finding,) = diagnose(snapshot(crash(f"error: {HIDDEN} was refused", env=env(DB_PASS=HIDDEN))))
    assert finding.cause.endswith("error: *** was refused")


def test_a_cut_leaves_no_part_of_a_password():
    assert shorten(f"redis://:{HIDDEN}@cache/0", 16) == "redis://:***@ca…"


def test_the_headers_of_a_free_form_section_are_redacted():
    section = {"job_name": "web", "http_headers": {"X-Scope": {"secrets": [HIDDEN]}}}
    assert encode(section) == {"job_name": "web", "http_headers": {"X-Scope": {"secrets": ["[REDACTED]"]}}}
    assert encode(section, reveals_secrets=True) == section


@given(st.lists(st.sampled_from([*HARMLESS, "\r", "é"])), st.sampled_from(TEXTS), st.text())
@pytest.mark.ci
def test_other_lines_do_not_uncover_a_secret(before, text, after):
    assert HIDDEN not in mask_secrets("\n".join([*before, text % HIDDEN, after.replace(HIDDEN, "")]))


@pytest.mark.slow
@pytest.mark.parametrize(
    "unit",
    ["a", "-", " ", "://a:", "@", "pwd=", 'pwd="\\', "pwd:no,", "mysql ", "eyJ", "://a:@/", "('pwd',", "pwd:\n "],
)
def test_a_long_repetition_is_read_to_its_end(unit):
    assert mask_secrets(f"{unit * 20_000}\npassword={HIDDEN}").endswith("password=***")


@pytest.mark.parametrize("text", YAML)
def test_nobody_shows_a_value_below_its_name(text):
    text = text % HIDDEN + "\nhost: db"
    lines = text.split("\n")
    outputs = shown(text) | {
        "a file's history": history(file=text),
        "dev, without the name": str(excerpt(lines, 2)),
        "one line": shorten(text),
    }
    assert [user for user, output in outputs.items() if HIDDEN in output] == []
    assert mask_secrets(text).endswith("\nhost: db")


def test_every_name_and_assignment_that_the_history_of_0_2_0_hid_is_hidden():
    words = "password passwd passphrase pass pwd secret token credential credentials apikey access-key private_key"
    for start, word, case in product(("", "db_", "my-"), [*words.split(), "authorization"], (str.lower, str.upper)):
        for joint, end in product(("", "_", "-"), ("key", "base", "value", "data", "hash", "keybase")):
            assert is_secret_name(case(start + word + joint + end))
        for sign, value in product((":", "=", ": ", '": "', " = "), (HIDDEN, "314159", "two words")):
            assert value not in mask(case(start + word) + sign + value)


def test_a_long_name_is_read_from_its_start():
    assert is_secret_name("PASSWORD" + "_OF" * 50)


@pytest.mark.parametrize("value", ["my-secret-%s", "set password %s", "https://%s@git.test/app"])
def test_a_rollout_leaves_out_a_value_that_mentions_a_secret(value):
    assert HIDDEN not in rollout(env=env(SETUP=value % HIDDEN))


@pytest.mark.parametrize(
    "stored",
    [
        FieldChange("spec.env[DB_PASSWORD_USER_SERVICE].value", "replace", HIDDEN, "new"),
        FieldChange('data["password.user.service"]', "add", lines=(f"+{HIDDEN}",)),
        FieldChange("data.API_TOKENS", "remove", HIDDEN),
        FieldChange("spec.args", "add", new=["--password-user-service", HIDDEN]),
        FieldChange("data.file", "replace", lines=(" api_tokens: |", f"+  {HIDDEN}", f"-API_TOKENS={HIDDEN}")),
    ],
)
def test_a_secret_that_an_earlier_release_stored_is_masked(stored):
    assert HIDDEN not in str(masked_again(stored))


def test_masking_again_keeps_what_is_harmless():
    spec = {"env": env(TOKEN_TTL="1", DB_PASS="x"), "automountServiceAccountToken": True, "file": "a: 1\ntoken: x"}
    fields, _ = diff(None, obj("Pod", "web", spec=spec | {"args": ["a" * 2000] * 70}))
    assert list(map(masked_again, fields)) == fields


@pytest.mark.parametrize(
    ("labels", "content"),
    [
        ({"owner": "helm"}, {"data": {"release": HIDDEN}}),
        ({"OWNER": "TILLER"}, {"data": {"release": HIDDEN}}),
        ({}, {"kind": "Bundle", "spec": {"manifest": {"kind": "Secret", "stringData": {"a": HIDDEN}}}}),
    ],
)
def test_a_secret_inside_another_kind_is_neither_reported_nor_recorded(labels, content):
    metadata = {"labels": labels, "annotations": {"kubectl.kubernetes.io/last-applied-configuration": HIDDEN}}
    holder = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata} | content
    assert HIDDEN not in f"{report._redacted(holder)} {diff(None, holder)}"


def test_the_console_hides_at_least_the_same_variables():
    script = (files("sextant._tools.console") / "assets/containers.js").read_text(encoding="utf-8")
    urls = [url % HIDDEN for url in (*URLS, "amqp://app:a/%s@queue", "https://%s@git.test", "https://a.test/?key=%s")]
    for constant, cases in {"NAME": SECRET_NAMES.split(), "VALUE": urls}.items():
        pattern = re.search(rf"CREDENTIAL_{constant} =\s+/(.*)/i;", script)[1]
        assert [case for case in cases if not re.search(pattern, case, re.IGNORECASE)] == []


def test_a_report_keeps_certificates():
    body = "Zq8XKabcd12RT4bWQmLP0"
    assert body in reported(ca=f"-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")


@pytest.mark.parametrize(
    ("text", "value", "is_shown"),
    [
        ("--max-num-batched-tokens %s", "8192", True),
        ('{"maxNewTokens": %s}', "512", True),
        ("--max-num-batched-tokens=%s", "8192x", False),
        ("MAX_API_TOKENS=%s", "81928192819281928192", False),
        ("API_TOKENS=%s", "8192", False),
        ("ADMIN_TOKENS=%s", "8192", False),
        ("MAX_TOKEN=%s", "8192", False),
        ("PASSWORD_MAX_NEW_TOKENS=%s", "8192", False),
        ("sudo: ALL=(ALL) NOPASSWD:%s", "ALL", True),
        ("app ALL=NOPASSWD: %s", "/bin/ls", True),
        ("app ALL=NOPASSWD: /bin/login --password %s", HIDDEN, False),
        ("NOPASSWD:%s", HIDDEN, False),
        ("PASSWD:%s", "ALL", False),
    ],
)
def test_a_count_of_tokens_and_a_rule_of_sudo_are_no_secrets(text, value, is_shown):
    for is_file in (False, True):
        assert (text % value == mask_secrets(text % value, is_file=is_file)) == is_shown


def test_a_count_of_tokens_may_be_a_separate_argument():
    output = history(args=["--max-num-batched-tokens", "8192", "--api-tokens", "4096"])
    assert "8192" in output
    assert "4096" not in output
