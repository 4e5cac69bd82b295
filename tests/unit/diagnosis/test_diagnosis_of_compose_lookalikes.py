"""Failures of Compose projects that resemble others: each cause is named where it holds, and only there."""

from dataclasses import replace

import pytest

from sextant._tools.diagnosis.engine import diagnose, notes
from sextant._tools.diagnosis.log_analysis import Run, analyze
from sextant._tools.diagnosis.log_records import parse_records
from sextant._tools.diagnosis.report import format_findings
from tests.unit.diagnosis.test_diagnosis_of_compose_projects import NGINX, fails, project, serves
from tests.unit.diagnosis.test_diagnosis_of_managed_clusters import ago

ENOENT = "Error: ENOENT: no such file or directory, {} '/srv/uploads/1.jpg'"


def report(state):
    findings = diagnose(state)
    assert findings
    return "\n".join(format_findings(findings))


def proxy(error, address):
    return {"log": [NGINX.format(address).replace("connect() failed (111: Connection refused)", error)] * 3}


@pytest.mark.parametrize(
    ("reason", "is_network"), [("because no key was set", False), ("because it timed out", True), ("- sleeping", True)]
)
def test_an_unavailable_feature_is_no_network_failure(tmp_path, reason, is_network):
    state = project(tmp_path, web=fails(f"RuntimeError: The store is unavailable {reason}"))
    assert ("Check the address" in report(state)) == is_network


@pytest.mark.parametrize(("call", "is_own"), [("unlink", True), ("rename", True), ("open", False)])
def test_a_mount_hides_no_file_of_the_programs_own_making(tmp_path, call, is_own):
    web = fails(ENOENT.format(call), volumes=["./uploads:/srv/uploads"], user="1000")
    text = report(project(tmp_path, {"uploads": None}, web=web))
    assert ("user 1000 may write to ./uploads" in text, "hides whatever" in text) == (is_own, not is_own)


@pytest.mark.parametrize(("name", "expected"), [("manage", "but there is ./site/manage.py"), ("x", "hides whatever")])
def test_a_missing_file_is_sought_one_folder_deeper(tmp_path, name, expected):
    web = fails("python: can't open file '/app/manage.py': [Errno 2] No such file or directory", volumes=[".:/app"])
    assert expected in report(project(tmp_path, {"site": None, f"site/{name}.py": ""}, web=web))


@pytest.mark.parametrize(
    ("call", "volumes", "is_lost"), [("stat", [], True), ("stat", ["data:/srv"], False), ("open", [], False)]
)
def test_uploads_outside_a_volume_are_lost(tmp_path, call, volumes, is_lost):
    state = project(tmp_path, web=fails(ENOENT.format(call), volumes=volumes))
    assert ("/srv/uploads is on no volume" in report(state)) == is_lost


@pytest.mark.parametrize("port", [443, 8000])
def test_a_proxy_speaks_plain_http_to_a_tls_port(tmp_path, port):
    web = proxy("upstream prematurely closed connection", f"10.88.0.11:{port}")
    assert ("expects TLS" in report(project(tmp_path, web=web, api=serves(port)))) == (port == 443)


@pytest.mark.parametrize(
    ("address", "uptime", "is_former"),
    [("10.88.0.5", 60, True), ("10.88.0.5", 400, False), ("10.88.0.11", 60, False), ("192.0.2.5", 60, False)],
)
def test_a_proxy_keeps_the_address_of_a_recreated_service(tmp_path, address, uptime, is_former):
    state = project(tmp_path, web=proxy("connect() failed (113: No route to host)", f"{address}:80"), api=serves(80))
    state.get("Pod", "shop", "api-0")["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] = ago(uptime)
    assert ("former address of api" in report(replace(state))) == is_former


@pytest.mark.parametrize("keys", [{}, {"stdin_open": True}, {"command": "npx pm2 start"}, {"log": ["Built"]}])
def test_a_development_server_ends_with_its_input(tmp_path, keys):
    web = {"code": 0, "command": "npm start", "ports": ["80:80"], "log": ["Starting the development server..."]}
    assert ("input is closed" in report(project(tmp_path, web=web | keys))) == (not keys)


@pytest.mark.parametrize("needs", [[], ["queue"]])
def test_a_dependency_need_not_publish_a_port(tmp_path, needs):
    state = project(tmp_path, worker={"depends_on": needs}, queue=serves(6379))
    assert any("without ports" in note.cause for note in notes(state)) == (not needs)


@pytest.mark.parametrize(
    ("host", "periods", "is_harm"), [("127.0.0.1", (5,), False), ("10.88.0.4", (5,), True), ("127.0.0.1", (), True)]
)
def test_the_ping_of_a_passing_health_check_is_harmless_at_any_pace(host, periods, is_harm):
    line = f"5 [Warning] Access denied for user 'root'@'{host}' (using password: NO)"
    records = parse_records((time, line) for time in (100, 107, 116, 123))
    assert analyze(records, Run(0, 125, periods, may_log_in=True)).shows_harm == is_harm


@pytest.mark.parametrize(
    ("line", "is_listed"), [("Django==5.0\r\n", True), ("django-cors", False), ("django ; os_name=='nt'", False)]
)
def test_an_image_is_older_than_its_requirements(tmp_path, line, is_listed):
    web = fails("ModuleNotFoundError: No module named 'django'", build=".", volumes=[".:/code"])
    state = project(tmp_path, {"Dockerfile": "FROM python", "requirements.txt": line}, web=web)
    assert ("its image may be older" in report(state)) == is_listed


@pytest.mark.parametrize("folder", ["/lib/site-packages", "/app"])
def test_a_syntax_error_in_a_package_means_another_python(tmp_path, folder):
    web = fails(f'  File "{folder}/kombu/x.py", line 7', "    import async", "    ^", "SyntaxError: invalid syntax")
    assert ("kombu is probably written for another" in report(project(tmp_path, web=web))) == (folder != "/app")
