"""A confined system sees what it needs and nothing else. Probes touch only files and sockets of the test's own."""

import contextlib
import os
import socket
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from sextant._cluster.confinement import declarations, process, sandbox
from sextant._cluster.confinement import follower as follower_module
from sextant._cluster.confinement.configured import needs_of
from sextant._cluster.confinement.follower import Follower
from sextant._cluster.confinement.profile import profile_of
from sextant._cluster.layout import Layout
from sextant._cluster.systems import SYSTEMS
from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.files.atomic import write_atomic

BY_NAME = {system.name: system for system in SYSTEMS}
CHILD = """
import os, socket, sys, tempfile
from pathlib import Path
from sextant._cluster.confinement.process import confine_as_told
confine_as_told()
for line in sys.stdin:
    try:
        print(repr(eval(line)), flush=True)
    except OSError as error:
        print(os.strerror(error.errno), flush=True)
"""
MISSING, READ_ONLY = "No such file or directory", "Read-only file system"


@pytest.fixture
def layout(tmp_path):
    made = Layout(tmp_path / "data").create()
    put(made.pki / "ca.key")
    put(made.kubeconfig, "administrator")
    put(BY_NAME["metrics"].kubeconfig(made), "own")
    return made


def put(path, text="marker"):
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomic(path, text)
    return path


@contextlib.contextmanager
def confined(name, layout):
    """Yield a function that evaluates an expression in a confined process; its ``pid`` is that process."""
    environment = os.environ | {"SEXTANT_CONFINE_AS": name, "SEXTANT_DATA_DIR": str(layout.root)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(
        [sys.executable, "-P", "-c", CHILD], env=environment, cwd=layout.root.parent, **pipes
    ) as child:

        def ask(expression):
            print(expression, file=child.stdin, flush=True)
            return child.stdout.readline().strip()

        assert ask("1") == "1"
        ask.pid = child.pid
        yield ask


@pytest.mark.slow
@pytest.mark.root
def test_a_system_has_no_capabilities_and_sees_only_its_own(layout, tmp_path):
    put(tmp_path / "private")
    put(tmp_path / "rules/a.yml")
    job = "{kubernetes_sd_configs: [{role: node, kubeconfig_file: kubeconfig}]}"
    put(layout.root / "metrics.yaml", f"{{rule_files: [../rules/*.yml], scrape_configs: [{job}]}}")
    with socket.socket(socket.AF_UNIX) as server, contextlib.chdir(layout.run), confined("metrics", layout) as ask:
        server.bind("cri.sock")
        server.listen()
        status = Path(f"/proc/{ask.pid}/status").read_text().splitlines()
        assert {line.split()[1] for line in status if line.startswith("Cap")} == {"0" * 16}
        expected = {
            "open('private').read()": MISSING,
            "open('data/pki/ca.key').read()": MISSING,
            "socket.socket(socket.AF_UNIX).connect('data/run/cri.sock')": MISSING,
            "sorted(os.listdir('data'))": "['kubeconfig', 'metrics', 'metrics.yaml', 'run']",
            "open('data/kubeconfig').read()": "'own'",
            "open('rules/a.yml').read()": "'marker'",
            "os.chmod('rules/a.yml', 0o666)": READ_ONLY,
            "open('data/metrics.yaml', 'a')": READ_ONLY,
            "open('unnamed', 'w')": READ_ONLY,
            "[bool(os.statvfs(path).f_flag & os.ST_RDONLY) for path in ('/proc', sys.prefix)]": "[True, True]",
            "Path('data/metrics/a').mkdir() or Path('data/metrics/a/b').write_text('x')": "1",
            "os.rename('data/metrics/a/b', 'data/metrics/b')": "None",
            "tempfile.TemporaryFile().write(b'x')": "1",
            f"os.path.exists('/proc/{os.getpid()}/root')": "False",
        }
        if sandbox.landlock_abi() >= sandbox.LANDLOCK_SCOPES_ABI:
            expected[f"os.kill({os.getpid()}, 0)"] = "Operation not permitted"
        assert {expression: ask(expression) for expression in expected} == expected


@pytest.mark.slow
@pytest.mark.root
@pytest.mark.skipif(sys.platform != "linux" or sandbox.landlock_abi() < 2, reason="the kernel has no Landlock")
def test_one_system_does_not_see_another_through_proc(layout):
    with confined("metrics", layout) as metrics, confined("registry", layout) as registry:
        assert registry(f"os.listdir('/proc/{metrics.pid}/root')") in (MISSING, "Permission denied")


@pytest.mark.slow
@pytest.mark.root
def test_replaced_new_and_deleted_files_are_followed_without_a_restart(layout, tmp_path):
    file, follower = put(layout.root / "metrics.yaml", "{}"), Follower(BY_NAME["metrics"], layout, SystemClock())
    mounts = Path("/proc/self/mountinfo").read_text().count(str(tmp_path))
    with confined("metrics", layout) as ask:
        follower.update(ask.pid, [])
        put(file, "rule_files: ['*.rules', ../linked]")
        rules = put(layout.root / "a.rules")
        (tmp_path / "linked").symlink_to(put(tmp_path / "elsewhere/target"))
        put(BY_NAME["metrics"].kubeconfig(layout), "renewed")
        follower.update(ask.pid, [])
        names = ("data/a.rules", "linked", "data/kubeconfig", "data/pki/ca.key")
        assert [ask(f"open('{name}').read()") for name in names] == ["'marker'", "'marker'", "'renewed'", MISSING]
        put(file, "broken: [")
        follower.update(ask.pid, [])
        assert [ask("open('data/metrics.yaml').read()"), ask("open('linked').read()")] == ["'broken: ['", "'marker'"]
        rules.unlink()
        follower.update(ask.pid, [])
        assert ask("open('data/a.rules')") == MISSING
        assert ask("open('unnamed', 'w')") == READ_ONLY
    assert Path("/proc/self/mountinfo").read_text().count(str(tmp_path)) == mounts


@pytest.mark.slow
@pytest.mark.root
def test_an_output_that_cannot_be_created_is_reported_and_holds_up_nothing_else(layout, tmp_path):
    file = put(layout.root / "metrics.yaml", "{}")
    with confined("metrics", layout) as ask:
        put(file, f"global: {{query_log_file: {put(tmp_path / 'file')}/log}}")
        with pytest.raises(ConfigError, match=r"cannot create .*/file/log: Not a directory"):
            Follower(BY_NAME["metrics"], layout, SystemClock()).update(ask.pid, [])
        assert "query_log_file" in ask("open('data/metrics.yaml').read()")


@pytest.mark.slow
@pytest.mark.root
def test_a_capability_that_the_configuration_needs_is_kept_with_a_warning(layout, tmp_path, capfd):
    os.chown(put(tmp_path / "logs/app.log"), 1234, 1234)
    put(layout.root / "telemetry.yaml", "receivers: {filelog: {include: [logs/*.log]}}")
    with confined("telemetry", layout) as ask:
        assert (ask("open('logs/app.log').read()"), ask("open('logs/app.log', 'a')")) == ("'marker'", READ_ONLY)
    assert "warning: telemetry keeps CAP_DAC_OVERRIDE" in capfd.readouterr().err


@pytest.mark.root
def test_where_namespaces_are_refused_the_system_runs_with_a_warning(layout, monkeypatch, capfd):
    def refuse(*_arguments):
        raise PermissionError(1, "unshare: Operation not permitted")

    monkeypatch.setattr(sandbox, "_call", refuse)
    process.confine(BY_NAME["registry"], layout)
    assert "warning: registry is not confined: that needs Linux 5.12" in capfd.readouterr().err
    assert not sandbox.update_namespace(os.getpid(), [], [])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "text", "readable", "writable"),
    [
        ("metrics", "global: {query_log_file: ../q.log}", [], ["q.log"]),
        ("metrics", "scrape_configs: [{metrics_path: ../x, tls_config: {ca_file: ../z}}]", ["z"], []),
        ("metrics", "remote_write: [{http_headers: {X.Y: {files: [../z]}}, headers: {file: ../x}}]", ["z"], []),
        ("metrics", "alerting: {alertmanagers: [{file_sd_configs: [{files: [../z]}]}]}", ["z"], []),
        ("metrics", "scrape_configs: [{nerve_sd_configs: [{paths: [../x]}]}]", [], []),
        ("metrics", "scrape_config_files: [../included]", ["included", "z"], []),
        ("metrics", "scrape_config_files: [metrics/included]\nrule_files: [metrics/link]", [], []),
        ("telemetry", "exporters: {file/a.b: {path: out/t.json}}", [], ["out/t.json"]),
        ("telemetry", "exporters: {file: {path: out/t.json, rotation: {}}}", [], ["out"]),
        ("telemetry", "extensions: {file_storage: {directory: '${env:PLACE}/q'}, health_check: {path: /}}", [], ["q"]),
        ("telemetry", "receivers: {prometheus: {config: '${file:included}'}}", ["included", "z"], []),
        ("telemetry", "receivers: {prometheus: {config: {scrape_config_files: [included]}}}", ["included", "z"], []),
        ("telemetry", "receivers: {receiver_creator: {receivers: {File_Log/a: {config: {include: [x]}}}}}", ["x"], []),
        ("telemetry", "exporters: {otlp_grpc/a: {'tls::ca_file': x}}", ["x"], []),
        ("telemetry", "{extensions: {health_check: {path: x}}, a: {directory: q, ca_file: z}}", [], []),
        ("telemetry", "processors: {metricstransform: {transforms: [{include: x}]}}", [], []),
        ("telemetry", "processors: {wasm: {path: x, plugin_config: {directory: q}}}", ["x"], []),
        (
            "telemetry",
            "service::telemetry::metrics::readers: [periodic: {exporter: {otlp: {client_key: x}}}]",
            ["x"],
            [],
        ),
        ("telemetry", "receivers: {kubeletstats: {auth_type: kubeConfig}}", ["kube", "z"], []),
        ("telemetry", "receivers: ${file:data/telemetry.yaml}", [], []),
        ("telemetry", "processors: {python: {path: [.]}}", ["included", "kube", "q", "x", "z"], []),
        ("telemetry", "exporters: {explorer: {directory: q, tls: {ca_file: q/link}}}", [], ["q"]),
        ("telemetry", "receivers: {journald/a: {directory: q}}", ["q"], []),
        ("telemetry", "extensions: {file_storage: {directory: q, compaction: {directory: other}}}", [], ["q"]),
        ("mesh", "patch: ['x:Stamp']", ["x"], []),
        ("inference", "{model_repository: x, image_policy: z}", ["x", "z"], []),
        ("inference", "kubeconfig: kube", ["kube", "z"], []),
        ("registry", "serve_node_images: true", ["data/runtime/content", "data/runtime/images"], []),
        ("registry", "{serve_node_images: false, htpasswd: x}", ["x"], []),
    ],
)
def test_the_paths_that_a_configuration_names(layout, tmp_path, monkeypatch, name, text, readable, writable):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PLACE", str(tmp_path))
    system = BY_NAME[name]
    for path in ("x", "z"):
        put(tmp_path / path)
    monkeypatch.setenv("KUBECONFIG", str(put(tmp_path / "kube", "users: [{user: {client-key: z}}]")))
    put(tmp_path / "included", "scrape_configs: [{basic_auth: {password_file: z}}]")
    put(layout.root / "metrics/included", f"scrape_configs: [{{bearer_token_file: {tmp_path}/x}}]")
    (layout.root / "metrics/link").symlink_to(tmp_path / "x")
    (tmp_path / "q").mkdir()
    (tmp_path / "q/link").symlink_to(tmp_path / "x")
    for directory in ("content", "images"):
        (layout.runtime / directory).mkdir()
    always = profile_of(system, layout).grants
    put(layout.root / (system.confinement.configuration or f"{name}.yaml"), text)
    profile = profile_of(system, layout)
    added = {(str(g.path.relative_to(tmp_path)), g.is_writable) for g in profile.grants - always}
    assert profile.warnings == ()
    assert added == {(path, False) for path in readable} | {(path, True) for path in writable}


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("telemetry", "exporters: {file/a: {path: o/a, rotation: {}}, debug: {output_paths: [b]}}"),
        ("telemetry", "exporters: {explorer: {directory: a}}"),
        ("telemetry", "extensions: {pprof: {save_to_file: a}, file_storage: '${file:included}'}"),
        ("telemetry", "service: {telemetry: {logs: {output_paths: [a], error_output_paths: [b]}}}"),
        ("metrics", "{global: {query_log_file: ../a}, scrape_configs: [{scrape_failure_log_file: ../b}]}"),
        ("mesh", "directory: a"),
        ("registry", "directory: a"),
        ("inference", "sources: [{results: a}]"),
    ],
)
def test_the_outputs_of_built_in_components_are_declared(layout, tmp_path, monkeypatch, name, text):
    monkeypatch.chdir(tmp_path)
    put(tmp_path / "included", "directory: b")
    system = BY_NAME[name]
    always = profile_of(system, layout).grants
    put(layout.root / (system.confinement.configuration or f"{name}.yaml"), text)
    profile = profile_of(system, layout)
    assert (any(grant.is_writable for grant in profile.grants - always), profile.warnings) == (True, ())


@pytest.mark.slow
def test_another_packages_component_keeps_its_output_and_can_declare_its_paths(layout, tmp_path, monkeypatch):
    def access():
        declarations._entry_points.cache_clear()
        profile = profile_of(BY_NAME["telemetry"], layout)
        declarations._entry_points.cache_clear()
        named = (tmp_path / "a", tmp_path / "b")
        return {g.path.name: g.is_writable for g in profile.grants if g.path in named}, profile.warnings

    put(layout.root / "telemetry.yaml", f"exporters: {{spool/x: {{directory: {tmp_path}/a, sink: {tmp_path}/b}}}}")
    grants, (warning,) = access()
    assert (grants, "the setting exporters.spool/x.directory" in warning) == ({"a": True}, True)
    for verb in ("write", "read"):
        put(layout.root / "confinement.yaml", f"telemetry: {{{verb}: [{tmp_path}/a]}}")
        assert access() == ({"a": verb == "write"}, ())
    (layout.root / "confinement.yaml").unlink()
    points = "[sextant.confinement]\nexporters.spool.directory = read\nexporters.spool.sink = write_file\n"
    put(tmp_path / "site/spool-1.dist-info/entry_points.txt", points)
    monkeypatch.syspath_prepend(tmp_path / "site")
    assert access() == ({"a": False, "b": True}, ())


@pytest.mark.parametrize(
    ("name", "text", "entry_point", "is_writable"),
    [
        ("telemetry", "receivers: {spool/a: {tls: {ca_file: PATH}}}", "receivers.spool.tls.ca_file", False),
        ("telemetry", "exporters: {spool: {path: PATH/out, rotation: {}}}", "exporters.spool.path", True),
        ("telemetry", "processors: {python: {arguments: {file: PATH}}}", "processors.python.arguments.file", False),
        ("metrics", "scrape_configs: [own_sd_configs: [path: PATH]]", "scrape_configs.own_sd_configs.path", False),
    ],
)
def test_users_own_code_keeps_its_paths_with_a_warning(layout, tmp_path, name, text, entry_point, is_writable):
    path = put(tmp_path / "own/file").parent
    put(layout.root / f"{name}.yaml", text.replace("PATH", str(path)))
    profile = profile_of(BY_NAME[name], layout)
    assert sandbox.Grant(path, is_writable) in profile.grants
    (warning,) = profile.warnings
    assert f'the entry point "{entry_point}" in the group sextant.confinement' in warning
    put(layout.root / "confinement.yaml", f"{name}: {{{'write' if is_writable else 'read'}: [{path}]}}")
    assert profile_of(BY_NAME[name], layout).warnings == ()


@pytest.mark.slow
def test_computing_a_profile_imports_no_component(layout):
    put(layout.root / "telemetry.yaml", "receivers: {filelog: {include: [a]}, prometheus: {config: {}}}")
    script = f"""
import sys
from pathlib import Path
from sextant._cluster.confinement.process import SYSTEMS, Layout, profile_of
profile_of(next(system for system in SYSTEMS if system.name == "telemetry"), Layout(Path("{layout.root}")))
packages = ("sextant._systems.collector", "sextant._shared.promlib", "sextant._systems.prometheus")
print([name for name in sys.modules if name.startswith(packages)])
"""
    assert subprocess.check_output([sys.executable, "-c", script], text=True) == "[]\n"


@pytest.mark.parametrize(
    ("name", "file", "text", "reason"),
    [
        ("telemetry", "telemetry.yaml", "receivers: {hostmetrics: {scrapers: {cpu: }}}", "measures the host"),
        ("telemetry", "telemetry.yaml", "receivers: {statsd: {transport: unixgram}}", "uses a Unix socket"),
        ("metrics", "metrics.yaml", "scrape_configs: [{docker_sd_configs: [{host: 'unix:///a'}]}]", "a Unix socket"),
        ("metrics", "metrics.yaml", "scrape_configs: [{static_configs: [labels: {__unix_socket__: /a}]}]", "socket"),
        ("metrics", "metrics.yaml", "scrape_configs: [{relabel_configs: [target_label: __unix_socket__]}]", "socket"),
        ("inference", "inference.yaml", "sources: [{model: m, command: [ffmpeg]}]", "runs a program"),
        ("registry", "confinement.yaml", "registry: {enabled: false}", "says so"),
    ],
)
def test_what_cannot_work_in_confinement_says_why(layout, name, file, text, reason):
    put(layout.root / file, text)
    assert profile_of(BY_NAME[name], layout).obstacle.endswith(reason)


@pytest.mark.parametrize(("endpoint", "is_kept"), [("0.0.0.0:514", True), (":4317", False), ("a.example:443", False)])
def test_only_a_low_local_port_keeps_the_right_to_bind_it(layout, endpoint, is_kept):
    put(layout.root / "telemetry.yaml", f"a: {{endpoint: '{endpoint}'}}")
    assert ("CAP_NET_BIND_SERVICE" in profile_of(BY_NAME["telemetry"], layout).capabilities) == is_kept


@pytest.mark.parametrize("text", ["metric: {}", "metrics: {reads: [/x]}", "node: {enabled: false}"])
def test_a_mistake_in_the_overrides_is_refused(layout, text):
    put(layout.root / "confinement.yaml", text)
    with pytest.raises(ConfigError, match=r"confinement\.yaml"):
        profile_of(BY_NAME["metrics"], layout)


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("inference", {"certs.d", "ca.pem", "config.json"}),
        ("pipelines", {"certs.d", "ca.pem"}),
        ("mesh", {"certs.d", "ca.pem"}),
        ("metrics", set()),
    ],
)
def test_registry_mirrors_and_logins_go_to_those_that_pull(layout, tmp_path, monkeypatch, name, expected):
    put(tmp_path / "certs.d/r.example/hosts.toml", f'ca = "{put(tmp_path / "ca.pem")}"')
    monkeypatch.setenv("DOCKER_CONFIG", str(put(tmp_path / "config.json").parent))
    monkeypatch.setattr("sextant._cluster.confinement.profile._REGISTRY_HOSTS", [tmp_path / "certs.d"])
    grants = profile_of(BY_NAME[name], layout).grants
    assert {grant.path.name for grant in grants if grant.path.parent == tmp_path} == expected


@pytest.mark.parametrize(
    ("receivers", "expected"),
    [
        ("journald: ", {"/var/log/journal", "/run/log/journal"}),
        ("journald/a: {units: [ssh], files: []}", {"/var/log/journal", "/run/log/journal"}),
        ("journald: {directory: /a}, journald/b: {files: [/b]}, journald/c: {root_path: /c}", {"/a", "/b", "/c"}),
        ("otlp/journald: ", set()),
    ],
)
def test_a_journald_receiver_reads_the_machines_journal_unless_it_names_another(tmp_path, receivers, expected):
    file = put(tmp_path / "telemetry.yaml", f"receivers: {{{receivers}}}")
    assert set(map(str, needs_of(file, tmp_path, system="telemetry").read)) == expected


def test_a_profile_is_computed_again_only_when_a_file_changes(tmp_path, monkeypatch):
    def updates_after(change) -> int:
        change()
        computed.reset_mock()
        for _ in range(5):
            following._update_if_changed(1, [])
        return computed.call_count

    layout, computed = Layout(tmp_path / "data").create(), Mock(wraps=follower_module.profile_of)
    monkeypatch.setattr(follower_module, "profile_of", computed)
    monkeypatch.setattr(follower_module, "is_confined", lambda _pid: True)
    monkeypatch.setattr(follower_module, "update_namespace", lambda *_: True)
    following, rules = Follower(BY_NAME["metrics"], layout, VirtualClock()), tmp_path / "rules.yaml"
    assert updates_after(lambda: put(layout.root / "metrics.yaml", f"rule_files: [{rules}]")) in (1, 2)
    assert updates_after(lambda: None) == 0
    assert updates_after(lambda: put(rules, "groups: []")) == 1
    assert rules in {grant.path for grant in following._shown}
    assert updates_after(lambda: put(layout.root / "metrics.yaml", "{}"))
