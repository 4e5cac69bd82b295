"""Compose's keys become create bodies. The differential test compares the plain ones with Docker Compose."""

import base64
import json
import re
import resource
import subprocess
import sys

import pytest

from sextant._systems.containers.docker.model.config import parse_create
from sextant._systems.containers.docker.model.decoding import convert
from sextant._systems.containers.docker.model.extension import ContainerExtension, shown
from sextant._systems.containers.docker.networks.network import NetworkRequest, new_network
from sextant._tools.compose.configs import security
from sextant._tools.compose.configs.approval import approve
from sextant._tools.compose.configs.planning import plan_project
from sextant._tools.compose.configs.plans import Names, Place
from sextant._tools.compose.definition import Choice, load_definition
from sextant._tools.compose.engine.client import EngineError
from sextant._tools.project.containers.demands import refuse_unmet
from sextant._tools.project.errors import DevError
from sextant._tools.project.trust.approval import Trust
from sextant._tools.project.workloads.completion import complete
from sextant._tools.project.workloads.requirements import require_demands
from sextant._tools.project.workloads.translation import translate_model

SERVER = "https://127.0.0.1:6443"
UNATTENDED, STRICT, YES = Trust(), Trust(is_strict=True), Trust(approves_all=True)


def answering(*, is_yes):
    async def confirm(question):
        return is_yes

    return Trust(confirm=confirm)


class Project:
    """A project with the service ``a``. It also stands in for an engine, which has only ``existing``."""

    def __init__(self, root):
        self.folder, self.data = root / "shop", root / "data"
        self.folder.mkdir()
        self.existing, self.owners, self.said = {}, {}, []

    def get(self, path):
        if path not in self.existing:
            raise EngineError(404, "not found")
        return self.existing[path]

    def define(self, text, rest="", allowed=()):
        (self.folder / "compose.yaml").write_text(f"services:\n  a: {{image: x, {text}}}\n{rest}")
        return load_definition(Choice(directory=str(self.folder), allowed_paths=allowed))

    def create(self, text, rest="", trust=UNATTENDED, allowed=(), *, is_rootless=False):
        """Return the fields of the body and of its ``HostConfig``, once the engine's checks have passed."""
        definition = self.define(text, rest, allowed)
        place = Place("shop", "dev-shop", self.data, is_rootless, trust.is_strict)
        plan = plan_project(definition, place, ["a"])
        self.plan = plan
        approve(plan, ["a"], trust, SERVER, self, self.said.append, owners=self.owners)
        self.warnings = "\n".join(warning.text for warning in plan.warnings)
        named = [{key: one.name for key, one in kind.items()} for kind in (plan.networks, plan.volumes)]
        body = plan.services["a"].create_body(1, Names(*named, {"b": [{"Id": "b1", "Names": ["/shop-b-1"]}]}))
        parse_create(json.dumps(body).encode(), (1, 45))
        for network in plan.networks.values():
            new_network(convert(network.body, NetworkRequest), "id", 0)
        return body | body["HostConfig"]


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def test_cpu_shares_reach_the_engine_and_change_only_their_own_container(project):
    assert "CpuShares" not in project.create("")
    plain = project.plan.services["a"].hash
    for text, is_weighed in (("cpu_shares: 512", True), ("cpu_shares: 0", False)):
        assert project.create(text).get("CpuShares") == (512 if is_weighed else None)
        assert (project.plan.services["a"].hash != plain, project.warnings) == (is_weighed, "")


def test_cpu_shares_stay_in_the_kernels_range(project):
    assert [project.create(f"cpu_shares: {shares}")["CpuShares"] for shares in (1, 300_000)] == [2, 262_144]


@pytest.mark.parametrize(
    ("text", "rest", "warning"),
    [
        ("logging: {driver: fluentd, options: {fluentd-address: a}}", "", "logging.driver fluentd"),
        ("gpus: all, runtime: nvidia", "", "gpus"),
        ("devices: [nvidia.com/gpu=all, /dev/absent]", "", "devices /dev/absent"),
        ("platform: linux/s390x, storage_opt: {size: 1g}, cgroup_parent: a", "", "platform linux/s390x"),
        ("cpuset: 0-9000, memswap_limit: 1g, cpus: 1, cpu_quota: 5000", "", "memswap_limit"),
        ("cpu_shares: -1", "", "cpu_shares"),
        ("sysctls: {vm.max_map_count: 262144}", "", "sysctls vm.max_map_count"),
        ("sysctls: {net.ipv4.tcp_syncookies: 0}, network_mode: host", "", "sysctls net.ipv4.tcp_syncookies"),
        ("stop_signal: NOTHING, extra_hosts: ['a:b'], expose: [a], pid: other", "", "stop_signal NOTHING"),
        ("deploy: {restart_policy: {max_attempts: 3}}", "", "deploy.restart_policy.max_attempts"),
        ("network_mode: 'service:b', ports: [80], hostname: h, dns: 192.0.2.1", "  b: {image: x}", "ports"),
        ("", "networks: {default: {enable_ipv6: true, ipam: {config: [{subnet: 'fd00::/64'}]}}}", "enable_ipv6"),
        (
            "",
            "networks: {default: {driver: overlay, driver_opts: {com.docker.network.bridge.name: a}}}",
            "driver overlay",
        ),
        ("tmpfs: ['/a:rbind,size=1m']", "", "the option rbind of the tmpfs /a: .*restate that mount"),
        ("volumes: ['/proc:/host/proc:ro']", "", "the bind mount at /host/proc: .*--allow-path /proc"),
        ("volumes: ['/sys:/host/sys:ro']", "", "the bind mount at /host/sys: .*--allow-path /sys"),
        ("secrets: [s]", "secrets: {s: {external: true}}", "the secret s"),
        ("configs: [c]", "configs: {c: {file: ../outside}}", "the config c: .*--allow-path"),
        ("ports: ['192.0.2.1:80:80']", "", "ports 80:80/tcp: .*SEXTANT_COMPOSE_HOST_IPS=1"),
        ("ports: ['80:80/sctp']", "", "ports 80:80/sctp"),
        ("provider: {type: model}", "", "provider"),
    ],
)
def test_a_demand_that_cannot_be_met_is_refused(project, text, rest, warning):
    with pytest.raises(DevError, match=f"(?s)demands what cannot be given.*service a: [a-z.]*{warning}"):
        project.create(text, rest, YES)


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("logging: {options: {colour: red, max-size: 1m}}", "logging.options colour"),
        ("deploy: {placement: {constraints: [a]}}", "deploy.placement"),
        ("network_mode: host, ports: [80]", "ports"),
        ("volumes: ['/etc/localtime:/etc/localtime:ro']", "the bind mount at /etc/localtime"),
    ],
)
def test_a_hint_is_left_out_with_a_warning(project, text, warning):
    project.create(text, trust=YES)
    assert f"ignoring {warning}" in project.warnings
    assert any(warning in one.reason for one in project.plan.services["a"].dropped)


def test_only_with_any_port_may_the_engine_choose_another(project):
    definition = project.define("ports: ['5432:5432']")
    places = (Place("shop", "dev-shop", project.data, any_port=any_port) for any_port in (False, True))
    exact, movable = (plan_project(definition, place, ["a"]).services["a"] for place in places)
    assert ("AnyPort" in exact.extension["Ports"], movable.extension["Ports"]["AnyPort"]) == (False, True)
    assert exact.hash == movable.hash


@pytest.mark.parametrize(
    ("text", "rest"),
    [
        ("runtime: runsc", ""),
        ("userns_mode: auto", ""),
        ("", "networks: {default: {driver_opts: {com.docker.network.bridge.enable_icc: 'false'}}}"),
    ],
)
def test_a_missing_protection_stops_the_service(project, text, rest):
    with pytest.raises(DevError, match="would lack the isolation"):
        project.create(text, rest, YES)


@pytest.mark.parametrize(
    ("text", "rest"),
    [
        ("privileged: true", ""),
        ("cap_add: [cap_sys_admin]", ""),
        ("pid: host", ""),
        ("ipc: host", ""),
        ("network_mode: host", ""),
        ("security_opt: ['seccomp:profile.json']", ""),
        ("volumes: ['.:/app']", ""),
        ("volumes: ['../outside:/a:ro']", ""),
        ("volumes_from: [b]", "  b: {image: x, volumes: ['../outside:/a:ro']}"),
        ("volumes: ['data:/a:ro']", "volumes: {data: {driver_opts: {o: bind, type: none, device: ../outside}}}"),
        ("volumes: ['theirs:/a']", "volumes: {theirs: {external: true}}"),
        ("volumes: ['data:/a']", "volumes: {data: {name: bound}}"),
    ],
)
def test_privileges_need_an_approval_which_is_remembered(project, text, rest):
    (project.folder / "profile.json").write_text("{}")
    project.owners["theirs"] = "other"
    project.existing["/volumes/bound"] = {"Options": {"o": "bind", "device": "/srv"}}
    allowed = [project.folder / "../outside"]
    with pytest.raises(DevError, match="for lack of an approval of service/a"):
        project.create(text, rest, STRICT, allowed)
    if text != "volumes: ['.:/app']":  # only --strict asks for that
        with pytest.raises(DevError, match=r"for lack of an approval of service/a: .* add --yes"):
            project.create(text, rest, UNATTENDED, allowed)
        project.create(text, rest, answering(is_yes=True), allowed)
        project.create(text, rest, STRICT, allowed)
        with pytest.raises(DevError, match="for lack of an approval"):
            project.create(f"command: other, {text}", rest, answering(is_yes=False), allowed)


@pytest.mark.parametrize(
    ("text", "field"),
    [
        ("devices: [/dev/null]", "Devices"),
        ("device_cgroup_rules: ['b *:* rwm']", "DeviceCgroupRules"),
        ("uts: host", "UTSMode"),
        ("cgroup: host", "CgroupnsMode"),
        ("pid: 'container:other'", "PidMode"),
        ("pid: 'service:b'", "PidMode"),
        ("volumes_from: ['container:other:ro']", "VolumesFrom"),
        ("network_mode: bridge, external_links: [other]", "Links"),
        ("sysctls: {net.core.somaxconn: 9}", "Sysctls"),
        ("security_opt: ['apparmor:unconfined']", "SecurityOpt"),
        ("security_opt: ['systempaths=unconfined']", "MaskedPaths"),
        ("oom_score_adj: -500", "OomScoreAdj"),
        ("annotations: {org.systemd.property.Delegate: 'true'}", "Annotations"),
        ("use_api_socket: true", "Mounts"),
    ],
)
def test_a_service_does_not_start_without_the_approval_of_any_privilege(project, text, field):
    rest = "  b: {image: x, privileged: true}"
    for trust in (UNATTENDED, STRICT, answering(is_yes=False)):
        with pytest.raises(DevError, match="for lack of an approval"):
            project.create(text, rest, trust)
    for trust in (YES, answering(is_yes=True), STRICT):
        assert field in project.create(text, rest, trust)


def test_the_network_host_cannot_be_named_by_its_id(project):
    project.existing["/networks/ab"] = {"Driver": "host"}
    with pytest.raises(DevError, match="the ID of the network host"):
        project.create("network_mode: ab")


def test_nothing_is_created_before_its_approval(project):
    plan = plan_project(project.define("privileged: true"), Place("shop", "dev-shop", project.data), ["a"])
    with pytest.raises(DevError, match="lacks an approval of privileged"):
        plan.services["a"].create_body(1, Names({}, {}, {}))


def test_a_network_that_is_named_host_is_the_machines(project):
    text, rest = "", "networks: {default: {name: host, external: true}}"
    assert project.create(text, rest, YES)["NetworkMode"] == "host"
    with pytest.raises(DevError, match="for lack of an approval"):
        project.create(text, rest)


def test_a_hard_limit_is_raised_after_an_approval_or_refused(project, monkeypatch):
    monkeypatch.setattr(resource, "getrlimit", lambda _: (64, 64))
    monkeypatch.setattr(security, "can_raise_hard_limits", lambda: True)
    assert project.create("ulimits: {memlock: -1}", "", YES)["Ulimits"] == [{"Name": "memlock", "Soft": -1, "Hard": -1}]
    with pytest.raises(DevError, match="for lack of an approval"):
        project.create("ulimits: {memlock: -1}")
    monkeypatch.setattr(security, "can_raise_hard_limits", lambda: False)
    with pytest.raises(DevError, match=r"ulimits\.memlock -1: the hard limit is 64.*bootstrap\.memory_lock"):
        project.create("ulimits: {memlock: -1}", "", YES)


@pytest.mark.parametrize(
    ("text", "rest"),
    [
        ("volumes: ['../outside:/a']", ""),
        ("volumes: ['./link:/a']", ""),
        ("volumes: ['data:/a']", "volumes: {data: {driver_opts: {type: nfs, device: ':/a'}}}"),
        ("volumes: ['data:/a']", "volumes: {data: {driver_opts: {type: none, o: rbind, device: /srv}}}"),
        ("volumes: ['../outside:/a:ro']", ""),
    ],
)
def test_a_missing_mount_stops_the_service(project, text, rest):
    (project.folder / "link").symlink_to("../outside")
    with pytest.raises(DevError, match="demands what cannot be given"):
        project.create(text, rest)


def test_mounts_keep_their_protections_and_claims(project):
    (project.folder / ".git").mkdir()
    text = "volumes: ['.:/app', 'db_data:/data', '/var/run/docker.sock:/s.sock']"
    created = project.create(text, "volumes: {db_data: }")
    assert created["Binds"] == [
        f"{project.folder}:/app:rw",
        f"{project.folder}/.git:/app/.git:ro",
        "shop_db_data:/data:rw",
    ]
    assert project.plan.volumes["db_data"].claim == "shop-db-data"
    borrower = project.create("volumes_from: [b]", f"  b: {{image: x, {text}}}\nvolumes: {{db_data: }}")
    for extension in (created["Sextant"], borrower["Sextant"]):
        assert extension["Mounts"]["/app"] == {"Within": str(project.folder)}
        assert extension["SocketViews"] == ["/s.sock"]


def test_borrowed_volumes_can_be_read_only(project):  # Docker Compose loses the mode
    assert project.create("volumes_from: ['b:ro']", "  b: {image: x}")["VolumesFrom"] == ["b1:ro"]


def test_without_root_a_built_service_keeps_its_user(project):
    created = project.create("build: ., user: node, volumes: ['.:/app']", is_rootless=True)
    assert created["User"] == "node"


def test_secrets_have_their_owner_and_are_not_shown(project):
    (project.folder / "key").write_text("password")
    text = "secrets: [{source: key, uid: '70', gid: '71', mode: 0400}]"
    extension = convert(project.create(text, "secrets: {key: {file: key}}")["Sextant"], ContainerExtension)
    file = extension.files["/run/secrets/key"]
    assert (file.content, file.uid, file.gid, file.mode, file.writable) == (b"password", 70, 71, 0o400, False)
    assert base64.b64encode(b"password").decode() not in json.dumps(shown(extension))


def test_the_hash_follows_only_what_a_container_is_made_of(project):
    def hash_of(text, content="1", other="x"):
        (project.folder / "key").write_text(content)
        project.create(f"secrets: [key], {text}", f"  b: {{image: {other}}}\nsecrets: {{key: {{file: key}}}}")
        return project.plan.services["a"].hash

    assert hash_of("") == hash_of("scale: 3, depends_on: [b], pull_policy: never", other="y")
    assert len({hash_of(""), hash_of("", content="2"), hash_of("user: a"), hash_of("container_name: a")}) == 4


def test_an_unchanged_up_imports_nothing_slow():
    script = "import sys, sextant._tools.compose.commands.up, sextant._tools.compose.convergence.creation\n"
    script += "print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert not {"asyncio", "ssl", "msgspec", "sextant._shared.kube.client", "sextant._shared.wire"}.intersection(
        modules
    )


@pytest.mark.parametrize(
    "text", ["network_mode: none", "network_mode: 'service:b'", "security_opt: ['seccomp:a.json']", "runtime: runsc"]
)
def test_a_workload_does_not_run_without_its_isolation(project, text):
    translation = translate_model(project.define(text, "  b: {image: vpn, cap_add: [NET_ADMIN]}").model)
    with pytest.raises(DevError, match="service a is not started, as it would lack the isolation"):
        require_demands(translation, translation.objects, is_local=True)


def test_a_workload_does_not_run_on_internal_networks_alone(project):
    rest = "  b: {image: x, networks: [back, default]}\nnetworks: {back: {internal: true}}"
    translation = translate_model(project.define("networks: [back]", rest).model)
    with pytest.raises(DevError, match=r"\Aservice a is not started.*networks that are all internal[^\n]*\Z"):
        require_demands(translation, translation.objects, is_local=True)


def test_a_workload_with_a_read_only_folder_of_secrets_needs_no_token(project):
    translation = translate_model(project.define("volumes: ['./s:/run/secrets:ro']", "  b: {image: x}").model)
    complete(translation, translation.objects, {}, {"x": {}}, None)
    templates = [obj["spec"]["template"] for obj in translation.objects if obj["kind"] == "Deployment"]
    assert [one["spec"].get("automountServiceAccountToken") for one in templates] == [False, None]


def test_the_refusal_of_a_workloads_isolation_names_a_way_to_containers(project):
    model = project.define("", "networks: {default: {internal: true}}").model
    translation = translate_model(model)
    with pytest.raises(DevError, match=r"all internal: .*'sextant dev --docker' can$"):
        require_demands(translation, translation.objects, is_local=True)


@pytest.mark.parametrize("is_workload", [False, True])
@pytest.mark.parametrize(
    ("sources", "flags"),
    [
        ("~/.cfg/web ~/.cfg/web/ca ~/.cfg/storage/db /srv/other", "~/.cfg /srv/other"),
        ("/srv/app/data/a /srv/app/data/b /srv/app/data/c", "/srv/app/data"),
        *((text, text) for text in ("/srv/app/a /srv/app/b", "~/a ~/b ~/c", "/a /b /c", "/etc/a /etc/b /etc/c")),
        *((text, text) for text in ("/var/lib/a /var/lib/b /var/lib/c", "/home/x/a /home/x/b /home/x/c")),
    ],
)
def test_many_refused_mounts_name_their_parent_unless_that_is_too_wide(
    project, monkeypatch, sources, flags, is_workload
):
    monkeypatch.setenv("HOME", "/home/x/me")
    text = f"volumes: {[f'{source}:/m{index}' for index, source in enumerate(sources.split())]}"

    def start(allowed=()):
        if not is_workload:
            plan_project(project.define(text, allowed=allowed), Place("shop", "ns", project.data, False, False), ["a"])
            return
        definition = project.define(text, allowed=allowed)
        refuse_unmet(translate_model(definition.model, definition.boundary).unmet)

    with pytest.raises(DevError) as refusal:
        start()
    named = re.findall(r"--allow-path (\S+)", str(refusal.value))
    assert named == flags.replace("~", "/home/x/me").split()
    start(named)


@pytest.mark.parametrize("is_switched_on", [False, True])
@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("ports: ['0.0.0.0:8090:80', '[::]:53:53/udp', '81:81']", "0.0.0.0:8090:80 of a, [::]:53:53/udp of a"),
        ("ports: ['0.0.0.0:8000-8004:80-84']", "0.0.0.0:8002:82 of a and 2 more"),
        ("ports: ['8090:80', '127.0.0.1:81:81', 82]", ""),
        ("ports: ['0.0.0.0:8090:80'], network_mode: host", ""),
    ],
)
def test_a_port_that_is_written_for_all_addresses_is_said_to_stay_on_loopback(
    project, monkeypatch, text, named, is_switched_on
):
    monkeypatch.setenv("SEXTANT_COMPOSE_HOST_IPS", str(int(is_switched_on)))
    project.create(text, trust=YES)
    model = project.define(text).model
    for warnings, is_narrowed in (
        (project.plan.warnings, not is_switched_on),
        (translate_model(model).warnings, True),
        (translate_model(model, is_local=False).warnings, False),
    ):
        lines = [one.text for one in warnings if "SEXTANT_COMPOSE_HOST_IPS=1" in one.text]
        assert len(lines) == (1 if named and is_narrowed else 0)
        assert all(named in line and "only on 127.0.0.1" in line for line in lines)
    assert not any("HOST_IPS" in one.reason for one in project.plan.services["a"].dropped)
