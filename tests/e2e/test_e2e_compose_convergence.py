"""What ``up`` keeps and replaces of a project's containers, and how data passes between a project's two forms."""

import json
import os
import sys
import tarfile
from concurrent.futures import ThreadPoolExecutor

import pytest

from sextant._cluster.layout import Layout
from sextant._tools.compose.engine.client import Engine, EngineError
from sextant._tools.project.workloads import volumes
from tests.e2e.test_e2e_compose_verbs import Compose, cluster, compose, service  # noqa: F401
from tests.e2e.test_e2e_dev import needs_buildah
from tests.e2e.test_e2e_dev_compose import running
from tests.support.clusters import IMAGE, needs_node, network_namespace, until

# ruff: noqa: F811 - imported fixtures
pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("compose-convergence"), pytest.mark.timeout(900)]


def engine_of(compose):
    return Engine(Layout(compose.cluster.data_dir).docker_socket)


def listed(compose, kind, *flags):
    return compose.cluster.run([sys.executable, "-m", "sextant", "get", kind, "-o", "json", *flags]).json["items"]


def objects(compose, kind):
    return listed(compose, kind, "-A", "-l", f"sextant.dev/project={compose.name}")


@needs_buildah
def test_the_last_releases_workloads_keep_their_data_and_ports_in_both_forms(compose, last_release):
    (compose.folder / "Dockerfile").write_text(f"FROM {IMAGE}\nVOLUME /v/image\n")
    mounts = ["db_data:/v/named", "/v/anonymous", "./files:/v/bound"]
    db = service("exec httpd -f -h /v/named", build=".", volumes=mounts, ports=["5093:80", "93:80"], user="0")
    compose.define(top={"volumes": {"db_data": {}}}, my_db=db)
    released = f"PYTHONPATH={last_release / 'src'}"
    write = "exec my_db sh -c 'for folder in /v/*; do echo kept >$folder/index.html; done'"
    everything = ["anonymous", "bound", "image", "named"]

    def check(folders, *, has_workloads, low_port=93):
        assert [line.split("/")[2] for line in sorted(compose("exec my_db grep -rl kept /v").lines)] == folders
        until(lambda: (compose.ask(5093), compose.ask(low_port)) == ("kept", "kept"), 60)
        assert bool(objects(compose, "deployments")) == has_workloads

    compose("up -d", released, "SEXTANT_COMPOSE_KUBERNETES=1")
    compose(write)
    check(everything, has_workloads=True, low_port=8093)
    compose("up -d")
    check(everything, has_workloads=False, low_port=8093)
    compose(write)
    compose.dev("--once")
    check(everything, has_workloads=True)
    for _ in range(2):
        compose("down -t0")
        compose("up -d")
    check(everything, has_workloads=False)
    compose.dev("--delete --volumes --yes")
    until(lambda: not objects(compose, "pods,services,persistentvolumeclaims"), 60)


@needs_buildah
def test_a_failed_build_or_a_refused_setting_stops_nothing(compose):
    compose.define(db=service(), web=service(depends_on=["db"]), orphan=service())
    compose("up -d")
    before = compose("ps -q").lines
    db = service(environment=["CHANGED=1"])
    compose.define(db=db, web=service(depends_on=["db"], working_dir="/etc/passwd/below"))
    assert "Cannot mkdir" in compose("up -d --remove-orphans", code=1).err
    compose.define(db=db, web=service(build={"dockerfile_inline": f"FROM {IMAGE}\nRUN false"}))
    compose("up -d --remove-orphans", code=1)
    compose.dev("--once", code=1)
    assert compose("ps -q").lines == compose("ps -aq").lines == before


@needs_buildah
def test_a_new_build_keeps_the_address_and_volumes_except_for_dependencies(compose):
    compose.define(web=service(build=".", volumes=["/node_modules", "/data"]))
    seen = []
    for version in (1, 2):
        (compose.folder / "v").write_text(f"{version}\n")
        (compose.folder / "Dockerfile").write_text(f"FROM {IMAGE}\nCOPY v /node_modules/\nCOPY v /data/")
        compose("up -d --build")
        seen.append(compose("exec web sh -c 'cat /node_modules/v /data/v; hostname -i'").lines)
    assert seen[1] == ["2", "1", seen[0][2]]
    assert compose.cluster.sextant("image ls").out.count(f"{compose.name}/web") == 1
    until(lambda: len(objects(compose, "persistentvolumeclaims")) == 2, 60)


@needs_buildah
def test_up_builds_again_after_the_image_was_removed(compose):
    compose.define(web=service(build={"dockerfile_inline": f"FROM {IMAGE}\nRUN touch /built"}))
    assert "Built" in compose("up -d").err
    compose("down")
    assert "Built" not in compose("create").err
    compose("down")
    engine_of(compose).delete(f"/images/{compose.name}-web")
    assert "Built" in compose("create").err
    compose("down")
    assert compose.cluster.sextant("image rm", f"{compose.name}-web").code == 0
    assert "Built" in compose("up -d").err
    assert engine_of(compose).get(f"/images/{compose.name}-web/json")["Id"]


def test_a_changed_network_keeps_its_containers_and_a_changed_volume_its_data(compose):
    def define(subnet, label):
        networks = {"default": {"ipam": {"config": [{"subnet": subnet}]}}}
        top = {"networks": networks, "volumes": {"data": {"labels": [label]}}}
        compose.define(top=top, db=service(volumes=["data:/data"]))

    define("172.29.1.0/24", "a=1")
    compose("up -d")
    compose("exec db touch /data/kept /kept")
    define("172.29.2.0/24", "a=2")
    assert "It is kept" in compose("up -d").err
    assert "172.29.2." in compose("exec db sh -ec 'ls /data/kept /kept; nslookup -type=a db.'").out
    assert "It is kept" in compose("up -d -y").err
    for line in ("up -d -y", "up -d --no-recreate", "run --rm db true"):
        assert "It is kept" in compose.at_terminal(line, b"y\n")[1]
    assert compose("exec db ls /data").lines == ["kept"]
    assert compose.at_terminal("up -d", b"y\n")[0] == 0
    assert compose("exec db ls /data").out == ""


def test_a_subnet_that_cannot_be_had_stops_nothing(compose):
    def define(subnet):
        compose.define(top={"networks": {"default": {"ipam": {"config": [{"subnet": subnet}]}}}}, db=service())

    def started():
        return engine_of(compose).get(f"/containers/{compose.name}-db-1/json")["State"]["StartedAt"]

    define("172.28.1.0/24")
    compose("up -d")
    before = started()
    for subnet in ("10.0.0.0/8", "128.0.0.0/1"):  # the second contains the present one
        define(subnet)
        assert f"network default cannot get the subnet {subnet}" in compose("up -d", code=1).err
        assert (compose.states(), started()) == ({"db": "running"}, before)
    define("172.28.0.0/22")
    compose("up -d -t0")
    own = [one for one in engine_of(compose).get("/networks") if one["Name"].startswith(compose.name)]
    assert [one["IPAM"]["Config"][0]["Subnet"] for one in own] == ["172.28.0.0/22"]


def test_any_port_replaces_no_container_and_holds_until_down(compose):
    first, second = service(ports=["5093:80"]), service(ports=["5093:81"])
    compose.define(a=first)
    compose("up -d")
    compose("exec a touch /kept")
    compose("stop -t0")
    compose.define(a=first, b=second)
    compose("up -d b")
    assert "--any-port" in compose("up -d", code=1).err
    assert "in place of 5093" in compose("--any-port up -d").err
    compose("stop -t0 a")
    compose.define(a=first, b=second, c=service(ports=["5093:82"]))
    assert "Recreate" not in compose("up -d").err
    assert (compose("exec a ls /kept").lines, set(compose.states().values())) == (["/kept"], {"running"})
    compose("down -t0")
    assert "--any-port" in compose("up -d", code=1).err


def test_the_yes_of_up_grants_no_privileges(compose):
    compose.define(db=service(cap_add=["SYS_ADMIN"]))
    for line in ("--strict up -d -y", "up -d -y", "create -y"):
        assert "for lack of an approval" in compose(line, code=1).err
    assert compose.states() == {}


def test_a_container_is_replaced_with_the_one_whose_network_it_shares(compose):
    web = service("echo $$X >/tmp/index.html; exec httpd -f -h /tmp", environment=["X"], volumes=["/v"])
    compose.define(web=web, side=service(network_mode="service:web", volumes_from=["web"]), worker=service())
    compose("up -d --scale worker=3", "X=1")
    compose("exec side touch /v/kept")
    assert "worker-3 Removed" in compose("scale worker=1").err
    compose("up -d web", "X=2")
    assert compose("up -d", "X=2").err.count(" Recreated") == 1
    assert compose("up -d", "X=3").err.count(" Recreated") == 2
    assert compose("exec side sh -c 'ls /v; wget -qO- http://127.0.0.1'").lines == ["kept", "3"]


def test_namesakes_and_a_renamed_service_share_a_container_name(compose, tmp_path):
    namesake = Compose(compose.cluster, tmp_path / "elsewhere" / compose.name)
    for project in (compose, namesake):
        project.define(old=service(container_name="fixed"))
        assert "Container fixed Started" in project("up -d").err
    compose.define(new=service(container_name="fixed"))
    compose("up -d --remove-orphans")
    assert [project("ps --services").lines for project in (compose, namesake)] == [["new"], ["old"]]
    assert f"Network {compose.name}_default Removed" in namesake("down").err
    assert compose.states() == {"fixed": "running"}


def test_hooks_run_around_starts_and_stops_and_get_no_privileges_later(compose):
    def hook(text, **keys):
        return [{"command": ["sh", "-c", f"echo {text} >>/out/log"], **keys}]

    hooks = {"pre_start": hook("before"), "post_start": hook("$$A", environment=["A=after"]), "pre_stop": hook("last")}
    compose.define(web=service(volumes=[".:/out"], **hooks))
    for line in ("up -d", "up -d", "restart"):
        compose(line)
    compose.define(web=service(pre_stop=hook("edited", privileged=True), post_start=[{"command": "false"}]))
    assert "runs without privileges" in compose("stop").err
    assert (compose.folder / "log").read_text().split() == ["before", "after", "last", "after", "edited"]
    assert "web hook exited with status 1" in compose("start", code=1).err


def test_a_project_on_the_network_of_workloads_is_left_to_dev(compose):
    guest = Compose(compose.cluster, compose.folder.with_name(f"guest{compose.name}"))
    guest.define(top={"networks": {"default": {"external": True, "name": f"{compose.name}_default"}}}, app=service())
    assert "could not be found" in guest("up -d", code=1).err
    compose.define(db=service())
    compose.dev()
    assert f"a network with {compose.name}, which runs as workloads\n'sextant dev'" in guest("up -d", code=1).err
    compose("up -d")
    guest("up -d")
    guest("down")


def test_down_v_spares_an_orphans_volume_and_prints_composes_names(compose):
    top, db = {"volumes": {"my_data": {}}}, service(volumes=["my_data:/data"])
    compose.define(top=top, db=db, old=service(volumes=["/v"]))
    compose.define("less.yaml", top=top, db=db)
    compose("up -d")
    compose("exec old touch /v/kept")
    compose("-f less.yaml down -v --remove-orphans")
    compose("up -d")
    assert compose("exec old ls /v").lines == ["kept"]
    (compose.folder / "compose.yaml").unlink()
    assert f"Volume {compose.name}_my_data Removed" in compose(f"-p {compose.name} down -v").err


def test_an_edited_hook_does_not_run_with_its_containers_approval(compose):
    keys = {"cap_add": ["NET_ADMIN"], "post_start": [{"command": "mktemp /tmp/approvedXXXXXX"}]}
    compose.define(web=service(**keys))
    compose("--yes up -d")
    compose.define(web=service(**keys, pre_stop=[{"command": "touch /tmp/edited"}]))
    assert "ignoring pre_stop" in compose("restart").err
    assert [name[:8] for name in compose("exec web ls /tmp").lines] == ["approved"] * 2


def test_dev_runs_the_pre_stop_of_the_containers_that_it_replaces(compose):
    compose.define(db=service(volumes=[".:/out"], pre_stop=[{"command": "touch /out/saved"}]))
    compose("up -d")
    compose.define("compose.plain.yaml", db=service())
    compose.dev("--once -f compose.plain.yaml")
    assert (compose.folder / "saved").exists()


def test_dev_sets_aside_the_files_outside_volumes_or_keeps_the_containers(compose):
    (compose.folder / "key").write_text("x")
    idle = service(volumes=["./files:/deep/bound"], tmpfs=["/fast"], secrets=["key"])
    compose.define(top={"secrets": {"key": {"file": "key"}}}, db=service(volumes=["/v"]), idle=idle)
    compose("up -d")
    script = r"mkdir /data; seq 100000 >/data/rows; echo odd >$(printf '/data/\377'); echo x >/v/x; echo >>/etc/passwd"
    compose(f'exec db sh -c "{script}"')
    namespace = objects(compose, "pods")[0]["metadata"]["namespace"]
    folder = compose.cluster.data_dir / "set-aside" / f"{namespace}.{compose.name}"
    folder.parent.mkdir(exist_ok=True)
    folder.touch()
    assert "cannot be set aside" in compose.dev("--once", code=1).err
    assert (compose.states(), objects(compose, "deployments")) == ({"db": "exited", "idle": "exited"}, [])
    folder.unlink()
    printed = compose.dev("--once").err
    [path] = folder.iterdir()
    assert str(path) in printed
    with tarfile.open(path) as archive:
        files = {member.name: archive.extractfile(member).read() for member in archive if member.size}
    assert files.keys() == {"data/rows", "data/\udcff", "etc/passwd"}
    assert files["data/rows"].split() == [b"%d" % number for number in range(1, 100001)]
    assert compose("exec db cat /v/x").out == "x\n"


def test_down_deletes_the_anonymous_volume_of_a_one_off_only_with_v(compose):
    def names():
        return {volume["Name"] for volume in engine_of(compose).get("/volumes")["Volumes"] or ()}

    compose.define(db=service(volumes=["/v"]))
    for flags, is_kept in (("", True), ("-v", False)):
        before = names()
        compose("run db touch /v/written")
        [name] = names() - before
        compose(f"down {flags}")
        assert (name in names()) == is_kept


def test_large_secrets_are_left_to_dev(compose):
    secrets = [{"source": "key", "target": name, "mode": "0440"} for name in "ab"]
    compose.define(top={"secrets": {"key": {"file": "key"}}}, web=service(secrets=secrets))
    (compose.folder / "key").write_text("x" * 350_000)
    assert "workloads" not in compose("up -d").err
    (compose.folder / "key").write_text("x" * 400_000)
    refusal = "the secrets and configs of web exceed what a container can hold\n'sextant dev'"
    assert refusal in compose("up -d", code=1).err
    compose.dev()
    assert refusal in compose("up -d", code=1).err
    assert compose("exec web wc -c /run/secrets/b").out.split()[0] == "400000"


OTHER_NODE = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["other"]}]}


@pytest.mark.parametrize(
    "source",
    [
        {"csi": {"driver": "absent.test", "volumeHandle": "a"}},
        {"local": {"path": "/absent"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [OTHER_NODE]}}},
    ],
)
def test_a_claim_that_is_no_folder_of_the_node_is_left_to_dev(compose, source):
    size, common = {"storage": "1Gi"}, {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    specs = {
        "PersistentVolume": {"capacity": size, **source},
        "PersistentVolumeClaim": {"resources": {"requests": size}, "volumeName": compose.name},
    }
    for kind, spec in specs.items():
        obj = {"apiVersion": "v1", "kind": kind, "metadata": {"name": compose.name}, "spec": common | spec}
        assert compose.cluster.run([sys.executable, "-m", "sextant", "apply", "-f-"], stdin=json.dumps(obj)).code == 0
    compose.define(top={"volumes": {"data": {"name": compose.name, "external": True}}}, db=service(volumes=["data:/v"]))
    assert f"the claim {compose.name} is no folder of this node\n'sextant dev'" in compose("create", code=1).err


def test_a_service_follows_its_claim_to_another_node(tmp_path):
    with network_namespace() as prefix, running(tmp_path, prefix, "--nodes", "2") as cluster:
        compose = Compose(cluster, tmp_path / "shop")
        until(lambda: len(listed(compose, "nodes")) == 2, 120)
        first, second = sorted(node["metadata"]["name"] for node in listed(compose, "nodes"))
        claim = volumes.claim("far")
        claim["metadata"]["annotations"] = {"volume.kubernetes.io/selected-node": second}
        assert cluster.run([sys.executable, "-m", "sextant", "apply", "-f-"], stdin=json.dumps(claim)).code == 0
        until(lambda: listed(compose, "pvc", "--field-selector=metadata.name=far")[0]["spec"].get("volumeName"), 60)
        top = {"volumes": {"far": {"external": True}}}
        compose.define(top=top, db=service(volumes=["far:/v", ".:/src"]))
        assert "far is on another node, but it uses a path" in compose.dev(code=1).err
        db = service("echo far >/v/index.html; exec httpd -f -h /v", volumes=["far:/v"])
        compose.define(top=top, db=db, web=service(volumes=[".:/src"]))

        def nodes():
            pods = (pod for pod in objects(compose, "pods") if "deletionTimestamp" not in pod["metadata"])
            return {pod["spec"]["containers"][0]["name"]: pod["spec"].get("nodeName") for pod in pods}

        compose.dev()
        assert nodes() == {"db": second, "web": first}
        until(lambda: compose("exec web sh -c 'wget -qO- db; true'").out == "far\n", 60)
        assert compose("exec db ls /v").lines == ["index.html"]
        assert "the claim far is on another" in compose("run --rm db true", code=1).err
        assert "far is no folder of this node" in compose("up -d", code=1).err
        assert nodes() == {"db": second, "web": first}
        compose("down -t0")


@pytest.mark.parametrize("is_external", [True, False])
def test_both_forms_mount_the_volume_of_a_docker_client(compose, is_external):
    name, engine = f"{compose.name}_made", engine_of(compose)
    engine.post("/volumes/create", body={"Name": name})
    compose.define(top={"volumes": {"data": {"name": name, "external": is_external}}}, db=service(volumes=["data:/v"]))
    assert f"{name} of a Docker client" in compose("up -d", code=1).err
    assert f"{name} of a Docker client" in compose("--yes up -d").err
    compose("exec db touch /v/container")
    assert f"{name} of a Docker client" in compose.dev("--once", code=2).err
    compose.dev("--once --yes")
    compose("exec db touch /v/workload")
    with pytest.raises(EngineError, match="volume is in use"):
        engine.delete(f"/volumes/{name}")
    compose.dev("--delete --volumes --yes")
    assert compose("--yes run --rm db ls /v").lines == ["container", "workload"]
    compose("down -v")
    until(lambda: not objects(compose, "pods"), 60)
    engine.delete(f"/volumes/{name}")
    engine.post("/volumes/create", body={"Name": name})
    until(lambda: not listed(compose, "pvc", "-A", f"--field-selector=metadata.name={compose.name}-made"), 60)
    compose.dev("--once --yes")
    assert compose("exec db ls /v").lines == []


def test_another_projects_volume_needs_an_approval_under_any_name(compose, tmp_path):
    other = Compose(compose.cluster, tmp_path / f"{compose.name}b")
    other.define(top={"volumes": {"data": {}}}, owner=service(volumes=["data:/v"]))
    for form in ("workloads", "containers"):  # the engine has no volume of the first form
        other.start(form)
        for name in (f"{other.name}_data", f"{other.name}-data"):
            compose.define(top={"volumes": {name: {"external": True}}}, db=service(volumes=[f"{name}:/v"]))
            assert f"{name} of {other.name}" in compose("create", code=1).err
        other("down -v")


def test_a_volume_that_becomes_external_is_not_deleted(compose):
    def define(**keys):
        top = {"volumes": {"data": {"name": f"{compose.name}_data", **keys}}}
        compose.define(top=top, db=service(volumes=["data:/v"]))

    define()
    compose("up -d")
    compose("exec db touch /v/kept")
    define(external=True)
    compose("up -d")
    compose("rm -sf")
    filters = {"all": ["true"], "label": [f"com.docker.compose.project={compose.name}"]}
    assert engine_of(compose).post("/volumes/prune", {"filters": filters})["VolumesDeleted"] == []
    (compose.folder / "compose.yaml").unlink()
    compose(f"-p {compose.name} down -v")
    define()
    assert compose("run --rm db ls /v").lines == ["kept"]
    assert "_data Removed" in compose("down -v").err


def test_run_replaces_and_scales_dependencies_only_with_build(compose):
    compose.define(db=service(environment=["X"]), app=service(depends_on=["db"]))
    compose("up -d --scale db=2 db", "X=1")
    before = compose("ps -q").lines
    compose("run --rm app true")
    assert compose("ps -q").lines == before
    compose("run --rm --build app true")
    [after] = compose("ps -q").lines
    assert after not in before


def test_pre_start_is_as_confined_as_its_service(compose):
    script = "(id -u; grep -E 'CapBnd|NoNewPrivs' /proc/self/status; grep -o ' / [a-z]* r[ow]' /proc/mounts) >/out/seen"
    keys = {"user": "70", "read_only": True, "security_opt": ["no-new-privileges"], "volumes": [".:/out"]}
    hooks = [{"command": ["sh", "-c", script]}]
    compose.define(web=service(cap_drop=["ALL"], cap_add=["CHOWN", "NET_ADMIN"], pre_start=hooks, **keys))
    compose("--yes up -d")
    user, _, capabilities, _, no_new_privileges, *_, access = (compose.folder / "seen").read_text().split()
    assert (user, int(capabilities, 16), no_new_privileges, access) == ("70", 1, "1", "ro")


def test_a_service_has_dockers_network_mode_restarts_and_owners(compose):
    (compose.folder / "app").mkdir()
    os.chown(compose.folder / "app", 1000, 1000)
    switching = "echo me:x:1000:1000::/:/bin/sh >>/etc/passwd; su me -c 'echo ran >>/app/log'; exit 3"
    compose.define(alone=service(network_mode="none"), once=service(switching, user="0", volumes=["./app:/app"]))
    compose("up -d")
    assert compose("exec alone ls /sys/class/net").lines == ["lo"]
    until(lambda: compose.states()["once"] == "exited", 60)
    inspected = engine_of(compose).get(f"/containers/{compose.containers()['once']['ID']}/json")
    assert (inspected["State"]["ExitCode"], inspected["HostConfig"]["RestartPolicy"]["Name"] or "no") == (3, "no")
    log = compose.folder / "app/log"
    assert (log.read_text(), log.stat().st_uid) == ("ran\n", 1000)


def test_projects_that_start_at_once_report_the_ports_that_reach_them(compose, tmp_path):
    projects = [compose, Compose(compose.cluster, tmp_path / f"{compose.name}b")]
    for project in projects:
        script = f"echo {project.name} >/tmp/index.html; exec httpd -f -h /tmp"
        project.define(**{f"web-{project.name}": service(script, ports=["5096:80"])})
        project("--any-port create")
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda project: project("--any-port up -d"), projects))
    ports = [int(project(f"port web-{project.name} 80").out.rpartition(":")[2]) for project in projects]
    assert sorted(ports) == [5096, 25096]
    until(lambda: list(map(compose.ask, ports)) == [project.name for project in projects], 60)
    projects[1]("down -t0")


def test_scaling_down_runs_no_hook(compose):
    compose.define(web=service(volumes=[".:/out"], pre_stop=[{"command": "touch /out/stopped"}]))
    compose("up -d --scale web=2")
    assert "web-2 Removed" in compose("up -d").err
    assert not (compose.folder / "stopped").exists()


def test_a_container_that_mounts_another_volume_is_replaced(compose):
    engine, name = engine_of(compose), f"{compose.name}_data"
    engine.post("/volumes/create", body={"Name": name})
    compose.define(top={"volumes": {"data": {}}}, db=service(volumes=["data:/v"]))
    compose("--yes up -d")
    namespace = objects(compose, "services")[0]["metadata"]["namespace"]
    extension = {"Namespace": namespace, "Project": compose.name, "Claim": f"{compose.name}-data"}
    engine.post("/volumes/create", body={"Name": f"{name}2", "Sextant": extension})
    assert ["Recreated" in compose("--yes up -d").err for _ in range(2)] == [True, False]
    engine.delete(f"/volumes/{name}")


def test_up_explains_the_sockets_view_and_with_root_warns_of_no_outside_address(compose):
    compose.define(web=service(volumes=["/var/run/docker.sock:/s.sock"], ports=["0.0.0.0:5094:80"]))
    warnings = compose("up -d", "SEXTANT_COMPOSE_HOST_IPS=1").err
    assert f"--allow-path {compose.cluster.data_dir}/run/docker.sock" in warnings
    assert "outside clients appear to come from the network's gateway" not in warnings
