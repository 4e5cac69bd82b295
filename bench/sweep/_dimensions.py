"""What users grow, and the commands, programs and console requests that are timed for each.

A probe is a line of shell. The functions ``up``, ``simulate``, ``serve``, ``await``, ``api`` and ``console`` are in
``_stage.py``. The probes of a dimension run in their order, on one host.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from bench.sweep import _inputs


@dataclass(frozen=True, slots=True)
class Probe:
    command: str
    exit_codes: tuple[int, ...] = (0,)
    is_job_growing: bool = True
    """Whether the command has more to do, or to say, for a larger input."""
    is_measured: bool = True


@dataclass(frozen=True, slots=True)
class Dimension:
    name: str
    unit: str
    small: int
    write: Callable[[Path, int], None]
    probes: tuple[Probe, ...]


def setup(command: str) -> Probe:
    return Probe(command, is_measured=False)


def steady(command: str) -> Probe:
    """Return a probe whose job is the same at every size."""
    return Probe(command, is_job_growing=False)


def finding(command: str) -> Probe:
    """Return a probe that may report a problem by its exit code."""
    return Probe(command, exit_codes=(0, 1, 3))


_APPLY_AND_WAIT = "sextant apply -f all.yaml; sextant wait deploy --all -A --for condition=Available --timeout 25m"
_SAVING = (
    Probe("sextant backup b.tar.gz"),
    Probe("sextant backup --verify b.tar.gz"),
    Probe("sextant restore b.tar.gz --data-dir restored"),
    Probe("sextant snapshot save one"),
    Probe("sextant snapshot export one s.tar.gz"),
    Probe("sextant snapshot import two s.tar.gz"),
    Probe("sextant snapshot list"),
    Probe("sextant snapshot restore two --yes"),
    Probe("sextant snapshot delete one --yes"),
)

DIMENSIONS = (
    Dimension(
        "workloads",
        "running workloads",
        10,
        _inputs.workloads,
        (
            setup("simulate --nodes 20"),
            Probe(_APPLY_AND_WAIT),
            Probe("sextant apply -f all.yaml"),
            Probe("sextant get pods"),
            Probe("sextant get all -o yaml"),
            steady("sextant get deploy app-0"),
            steady("sextant describe deploy app-0"),
            Probe("sextant describe deploy"),
            Probe("api list_pods $N"),
            Probe("api inform_pods $N"),
            finding("sextant why"),
            finding("sextant why deploy/app-0"),
            finding("sextant plan -f one.yaml"),
            finding("sextant plan -f next.yaml"),
            finding("sextant plan --lose-zone zone-a"),
            finding("sextant plan --drain node-1"),
            Probe("sextant whatif apply -f next.yaml"),
            Probe("sextant delete -f all.yaml"),
        ),
    ),
    Dimension(
        "pending",
        "pending workloads",
        10,
        _inputs.workloads,
        (
            setup("up --only control-plane,console"),
            Probe("sextant apply -f all.yaml"),
            setup("""await sh -c 'test $(sextant get pods -o name | wc -l) -ge $N'"""),
            finding("sextant why"),
            Probe("console findings?namespace=default"),
            Probe("console addresses projects"),
            Probe("console kubernetes/api/v1/pods"),
            steady("console session yaml/apis/apps/v1/namespaces/default/deployments/app-0"),
            Probe("sextant status"),
            finding("sextant doctor"),
        ),
    ),
    Dimension(
        "replicas",
        "replicas",
        15,
        _inputs.replicas,
        (
            setup("simulate --nodes 20"),
            Probe(_APPLY_AND_WAIT),
            finding("sextant why deploy/app"),
            Probe("sextant describe service app"),
            finding("sextant plan -f next.yaml"),
            Probe(
                "sextant test --nodes 20 -f all.yaml -- sh -c 'sextant test lose-node node-1; sextant test advance 10m'"
            ),
        ),
    ),
    Dimension(
        "nodes",
        "nodes",
        5,
        _inputs.one_config_map,
        (
            Probe("sextant test --nodes $N -- sh -c 'sextant test advance 10m; sextant test settle'"),
            setup("simulate --nodes $N"),
            Probe("sextant describe nodes"),
            Probe("sextant whatif add-nodes 3"),
            finding("sextant why"),
            finding("sextant plan -f all.yaml"),
        ),
    ),
    Dimension(
        "namespaces",
        "namespaces",
        5,
        _inputs.namespaces,
        (
            setup("simulate --nodes 10"),
            Probe(_APPLY_AND_WAIT),
            steady("sextant get pods -n team-0"),
            finding("sextant why -A"),
            Probe("sextant why -n team-0", is_job_growing=False),
            finding("sextant plan -f one.yaml"),
            Probe("sextant delete -f all.yaml"),
        ),
    ),
    Dimension(
        "objects",
        "ConfigMaps",
        50,
        _inputs.config_maps,
        (
            setup("up --only control-plane,console"),
            Probe("console 'manifests?dryRun=1@all.yaml'"),
            Probe("sextant apply -f all.yaml"),
            Probe("sextant get configmaps -o json"),
            Probe("sextant changes --limit $N"),
            steady("sextant changes configmap/map-0"),
            steady("sextant api-resources"),
            *_SAVING,
            Probe("sextant down"),
            Probe("up"),
        ),
    ),
    Dimension(
        "history",
        "revisions of one object",
        50,
        _inputs.one_config_map,
        (
            setup("up --only control-plane; sextant apply -f all.yaml"),
            Probe("api edit_settings $N"),
            steady("sextant get configmap settings"),
            Probe("sextant changes configmap/settings --limit $N"),
            steady("sextant changes --limit 5"),
            Probe("sextant store history --prefix /registry/configmaps/"),
            finding("sextant why"),
        ),
    ),
    Dimension(
        "variables",
        "variables of a container",
        30,
        _inputs.variables,
        (
            setup("simulate"),
            Probe(_APPLY_AND_WAIT),
            Probe("sextant describe pods"),
            finding("sextant why"),
            finding("sextant plan -f next.yaml"),
            Probe("sextant apply -f next.yaml"),
        ),
    ),
    Dimension(
        "services",
        "services in a Compose file",
        20,
        _inputs.services,
        (Probe("sextant compose config"), Probe("sextant compose config --services")),
    ),
    Dimension(
        "containers",
        "containers",
        1,
        _inputs.services,
        (
            setup("up --only control-plane,node,console; sextant compose pull"),
            Probe("sextant compose up -d"),
            Probe("sextant compose up -d --no-recreate"),
            Probe("sextant compose ps"),
            Probe("sextant compose ls"),
            Probe("sextant compose images"),
            Probe("sextant compose logs"),
            Probe("sextant compose top"),
            Probe("sextant compose stats --no-stream"),
            Probe("sextant compose exec -T s0 true"),
            Probe("sextant compose run --rm -T --no-deps s0 true"),
            Probe("console projects"),
            Probe("console disk"),
            finding("sextant why ."),
            Probe("sextant flows -A"),
            Probe("sextant compose pause; sextant compose unpause"),
            Probe("sextant compose restart"),
            Probe("sextant compose stop"),
            Probe("sextant compose start"),
            Probe("sextant compose down"),
        ),
    ),
    Dimension(
        "log-lines",
        "lines of a container's output",
        1000,
        _inputs.log_lines,
        (
            setup("up; sextant compose up -d; await sextant compose exec -T web test -e /done; sleep 15"),
            Probe("sextant compose logs"),
            steady("sextant compose logs --tail 10"),
            finding("sextant why web"),
            Probe("console traces/api/v1/streams"),
        ),
    ),
    Dimension(
        "files",
        "files",
        200,
        _inputs.files,
        (
            setup("up --only control-plane,node"),
            Probe("sextant compose build"),
            Probe("sextant image build -t web:2 app"),
            Probe("sextant image sbom app"),
            Probe("sextant compose up -d"),
            steady("sextant compose exec -T web true"),
            Probe("sextant compose cp app/tree web:/data"),
            Probe("sextant compose cp web:/data copied"),
            Probe("sextant compose export web -o export.tar"),
            Probe("sextant compose commit web web:3"),
            *_SAVING,
            Probe("sextant compose down --volumes"),
            Probe("sextant image ls"),
            Probe("sextant image prune --all --yes"),
            Probe("sextant dev --once"),
            Probe("sextant down; sextant forget --yes"),
        ),
    ),
    Dimension(
        "keys",
        "keys in the store",
        500,
        _inputs.nothing,
        (
            setup("serve sextant run etcd --data-dir store; await sextant store endpoint status"),
            Probe("api put_keys $N"),
            steady("sextant store get key/0"),
            steady("sextant store put key/0 other"),
            steady("sextant store get --prefix key/ --limit 10"),
            Probe("sextant store get --prefix key/"),
            Probe("sextant store endpoint hashkv"),
            Probe("sextant store snapshot save s.db"),
            Probe("sextant store snapshot status s.db"),
            Probe("sextant store snapshot restore s.db --data-dir restored"),
            Probe("sextant store del --prefix key/"),
            Probe("sextant store compaction --physical $N"),
            Probe("sextant store defrag"),
        ),
    ),
    Dimension("rules", "alerting rules", 50, _inputs.rules, (Probe("sextant promtool check rules rules.yaml"),)),
    Dimension(
        "series",
        "series",
        500,
        _inputs.series,
        (
            Probe("sextant promtool tsdb create-blocks-from openmetrics visits.txt tsdb"),
            Probe("api query_database $N"),
            finding("sextant promtool check metrics <page.txt"),
        ),
    ),
    Dimension(
        "traces",
        "traces",
        300,
        _inputs.nothing,
        (
            setup("up --only control-plane,telemetry,console"),
            Probe("api send_traces $N; sleep 10"),
            Probe("console traces/api/v1/services"),
            steady("console traces/api/v1/traces?limit=20"),
            Probe("console traces/api/v1/calls traces/api/v1/failures"),
            finding("sextant why"),
        ),
    ),
    Dimension(
        "routes",
        "routes of the mesh",
        10,
        _inputs.routes,
        (
            Probe("sextant mesh validate -f all.yaml"),
            Probe("sextant mesh explain -f all.yaml http://app-0.default/"),
            setup("up --only control-plane,mesh"),
            finding("sextant mesh analyze all.yaml"),
            finding("sextant mesh plan -f all.yaml"),
        ),
    ),
)

_FIXED = "its input does not grow"
_SAME = "it does the work of a probe above"
UNSWEPT = {
    _FIXED: (
        *("init", "docker-host", "kubeconfig", "service", "certs", "token", "member", "start-afresh", "console"),
        *("crds", "components", "version", "help", "completion", "ctr", "telemetry", "alerts", "compose version"),
        *("compose port", "compose attach", "port-forward", "mesh gateway", "mesh image", "image generate-key-pair"),
        *("image policy-crd", "image sign", "image attest", "image verify", "join", "node", "test restore-node"),
        *("store auth", "store user", "store role", "store member", "store alarm", "store lease", "store lock"),
        *("store elect", "store txn", "store version", "store move-leader", "store endpoint health"),
    ),
    _SAME: (
        *("compose create", "compose kill", "compose rm", "compose scale", "compose wait", "compose volumes"),
        *("compose events", "logs", "exec", "image rm", "explain"),
    ),
    "another benchmark has it at two sizes": ("run", "store watch", "store check", "mesh proxy-status"),
    "it is not measured": (
        *("compose watch", "compose push", "image load", "image pull", "image push", "registry", "pipeline"),
        *("reclaim", "upgrade", "store make-mirror", "store migrate", "mesh inject", "mesh proxy-config"),
        "mesh envoy-stats",
    ),
}
"""The commands without a probe, by the reason. A test holds that every command is here or above."""
