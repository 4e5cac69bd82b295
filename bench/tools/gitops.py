"""``sextant plan --gitops --base`` for a commit that changes one of many HelmReleases. It needs helm and kubectl.

The peer is ``helm template``, once for each release, one after the other. A first plan fills the cache of
renderings, and the second plans another commit. The chart is that of ``helm create``, which renders faster than most;
``SEXTANT_BENCH_CHART`` names the folder of another one.
"""

import os
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from bench import Result, Scenario
from bench._peers import program
from bench.tools.plan import measured
from sextant._shared.foundation.formats import yamlio
from tests.support.gitops_plans import flux_object, kustomization, release
from tests.support.gitops_sources import commit, write_tree

_URL = "https://charts.example.com"
_RELEASES_PER_TEAM = 10
_TEMPLATE_ALL = 'for n in $(seq "$1"); do helm template "app-$n" "$2" --set "image.tag=v$n" >/dev/null || exit; done'


def scenarios() -> list[Scenario]:
    peers = (program("Helm", "helm", "version"),)
    return [
        Scenario(f"releases-{count}", f"one of {count} releases changes", partial(measure, count), peers)
        for count in (50, 500)
    ]


def _release(chart: str, number: int, tag: str) -> dict[str, object]:
    source = {"kind": "HelmRepository", "name": "charts", "namespace": "flux-system"}
    obj = release(
        f"app-{number}", chart={"spec": {"chart": chart, "sourceRef": source}}, values={"image": {"tag": tag}}
    )
    return {f"team-{number // _RELEASES_PER_TEAM}/app-{number}.yaml": obj}


def write_repository(folder: Path, count: int) -> Path:
    """Write a checkout and a chart's archive, which is returned."""
    subprocess.check_output(["helm", "create", folder / "app"])
    chart = Path(os.environ.get("SEXTANT_BENCH_CHART") or folder / "app")
    subprocess.check_output(["helm", "package", chart, "--destination", folder])
    name = yamlio.load((chart / "Chart.yaml").read_bytes())["name"]
    files: dict[str, object] = {"cluster/charts.yaml": flux_object("source", "HelmRepository", "charts", url=_URL)}
    for number in range(count):
        team = f"team-{number // _RELEASES_PER_TEAM}"
        files[f"cluster/{team}.yaml"] = kustomization(team, targetNamespace=team)
        files |= _release(name, number, f"v{number}")
    write_tree(commit(folder / "git", files), _release(name, 0, "next"))
    return next(folder.glob("*.tgz"))


def measure(count: int) -> list[Result]:
    with tempfile.TemporaryDirectory() as folder:
        archive = write_repository(Path(folder), count)
        flags = [f"--gitops={folder}/git/cluster", "--base=HEAD", "--offline", f"--source={_URL}={folder}"]
        command = ["env", f"XDG_CACHE_HOME={folder}/cache", sys.executable, "-m", "sextant", "plan", *flags]
        seconds, cpu, memory = measured([*command, f"--save={folder}/cluster.plan"], "1 to restart")
        write_tree(Path(folder, "git"), _release(archive.name.rpartition("-")[0], 0, "later"))
        warm_seconds, warm_cpu, _ = measured(command, "1 to restart")
        saved_seconds, saved_cpu, _ = measured([*command, f"--from={folder}/cluster.plan"], "1 to restart")
        helm_seconds, helm_cpu, _ = measured(["sh", "-c", _TEMPLATE_ALL, "sh", str(count), str(archive)], "")
    name = f"gitops.releases-{count}"
    how = "the whole command, against helm template for each release"
    return [
        Result(name, seconds, "s", how, helm_seconds, cpu, helm_cpu, label=f"A commit to one of {count} releases"),
        Result(f"{name}-warm", warm_seconds, "s", how, helm_seconds, warm_cpu, helm_cpu, label="With a warm cache"),
        Result(f"{name}-memory", memory, "MiB", "peak resident memory", label="Its peak memory"),
        Result(
            f"{name}-saved", saved_seconds, "s", how, helm_seconds, saved_cpu, helm_cpu, label="With a saved cluster"
        ),
    ]
