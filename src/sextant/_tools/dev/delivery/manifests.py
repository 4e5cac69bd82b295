"""The manifests that ``sextant pipeline init`` writes into a repository, and the image policies that go with them."""

import json
import posixpath
from dataclasses import dataclass, field

from sextant._cluster.addons.imagepolicy.definition import POLICIES
from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS, PIPELINES
from sextant._cluster.addons.pipelines.model.params import as_pairs
from sextant._cluster.addons.pipelines.pipelinerun.plan import FINALLY_ON_CANCEL
from sextant._cluster.addons.pipelines.pipelinerun.queue import CONCURRENCY_GROUP
from sextant._cluster.addons.pipelines.pruner import KEEP
from sextant._cluster.addons.pipelines.triggers.interceptors import FORGES, GIT_HEAD
from sextant._cluster.addons.pipelines.triggers.kinds import EVENTLISTENERS, GITPOLLERS, TEMPLATES
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.kinds.hostports import LOOPBACK_ANNOTATION, LOOPBACK_NAMES, REGISTRY_ANNOTATION
from sextant._tools.dev.delivery.loopback import forwarded_ports, local_endpoints
from sextant._tools.dev.delivery.repository import Repository
from sextant._tools.dev.delivery.stages import CHECKS, RECIPE, Stages, pipeline_task

POLL = "poll"
PIPELINE, TRIGGERS, APPLICATION = ".tekton/pipeline.yaml", ".tekton/triggers.yaml", ".tekton/app/staging.yaml"
RELEASE_KEY, BUILD_CACHE = "release-key", "build-cache"
ACCOUNTS = {"fetch": "trigger", "verify": "deployer", "deploy": "deployer"}
"""The tasks that run with a service account of the pipeline, each with that account's role."""
MOUNTS_TOKEN = "automountServiceAccountToken"  # noqa: S105 - a field's name
_RBAC = "rbac.authorization.k8s.io"


@dataclass(frozen=True, slots=True)
class Flow:
    """One project's way from a commit to staging. ``trigger`` is ``POLL`` or the name of a Git host."""

    name: str
    namespace: str
    staging: str
    image: str
    repository: Repository
    stages: Stages
    trigger: str = POLL
    interval: str = "1m"
    command: tuple[str, ...] = ()
    commit_status: str = ""
    """The kind of Git host to which each run reports its outcome, if any."""
    proxies: tuple[str, ...] = field(default=(), repr=False)
    """The URLs of the dependencies' index and of the HTTP proxies that steps use."""
    node: str = ""
    """The only node whose loopback has the registry that runs push to; "" if they may run anywhere."""

    @property
    def status_secret(self) -> str:
        return f"{self.name}-status"

    @property
    def webhook_secret(self) -> str:
        return f"{self.name}-webhook"

    @property
    def push_limit(self) -> str:
        """The value of ``REGISTRY_ANNOTATION`` that keeps runs to the image's repository; "" for a remote registry."""
        repository = self.image.partition("/")[2]
        return ",".join(f"{port}/{repository}" for port in sorted(forwarded_ports([self.image])))

    @property
    def uses_cache(self) -> bool:
        return any({"name": "cache"} in task["workspaces"] for task in self.stages.tasks)

    def files(self) -> dict[str, str]:
        """Return the text of each file, by its path below the project's directory."""
        again = "After a change, run 'sextant pipeline init' or 'sextant apply -f .tekton'."
        documents = {
            PIPELINE: (f"The stages from a commit to staging. {again}", [self._pipeline()]),
            TRIGGERS: (f"What starts the pipeline, and its accounts. {again}", self._triggers()),
            APPLICATION: ("What runs in staging. Each run applies its own commit's version.", self._application()),
        }
        if self.stages.recipe:
            documents[RECIPE] = (
                "The image's recipe. The task build writes the program beside it.",
                [self.stages.recipe],
            )
        return {
            path: f"# {comment}\n" + "---\n".join(yamlio.dump(obj, sort_keys=False) for obj in objects)
            for path, (comment, objects) in documents.items()
        }

    def policies(self, release_key: str, builder_key: str) -> list[JSONObject]:
        """Return the policies for the image, given the public keys of the pipeline's tasks and of the controller."""
        provenance = {
            "predicateType": "slsaprovenance1",
            "builder": f"urn:tekton:pipeline:{self.namespace}/{self.name}",
            "require": {"buildDefinition": {"resolvedDependencies": [{"uri": f"git+{self.repository.url}"}]}},
        }
        authorities = {
            "signed": {"key": {"data": release_key}},
            "has-sbom": {"key": {"data": release_key}, "attestations": [{"predicateType": "cyclonedx"}]},
            "built-by-pipeline": {"key": {"data": builder_key}, "attestations": [provenance]},
        }
        images = [{"glob": self.image}]
        return [
            manifest(
                POLICIES, f"{self.namespace}.{self.name}-{name}", "", spec={"images": images, "authorities": [one]}
            )
            for name, one in authorities.items()
        ]

    def _pipeline(self) -> JSONObject:
        built = "$(tasks.image.results.IMAGES)"
        source = {"url": self.repository.url, "revision": "$(params.revision)"}
        application = posixpath.normpath(posixpath.join(self.repository.directory, APPLICATION))
        tasks = [
            pipeline_task("fetch", "git-fetch", "", "source", {**source}),
            *self.stages.tasks,
            pipeline_task("sbom", "sbom", "image", "key", {"image": built}),
            pipeline_task("sign", "sign", "sbom", "key", {"images": [built]}),
            pipeline_task("verify", "verify", "sign", "", {"images": [built]}),
            pipeline_task(
                "deploy",
                "deploy",
                "verify",
                "source",
                {"manifest": application, "images": [built], "namespace": self.staging},
            ),
        ]
        if self.commit_status:  # as late as can be, since the Secret may be created after init
            tasks[-1]["runAfter"].append("status-token")
            tasks.insert(-1, pipeline_task("status-token", "status-token", "sign", "", {"secret": self.status_secret}))
        spec = {
            "params": [{"name": "revision", "default": self.repository.branch}],
            "workspaces": [{"name": name} for name in ("work", "key", *["cache"] * self.uses_cache)],
            "tasks": tasks,
        }
        reporting = {"finally": self._reports()} if self.commit_status else {}
        return manifest(PIPELINES, self.name, self.namespace, spec=spec | reporting)

    def _reports(self) -> list[JSONObject]:
        """Return the final tasks. At most one runs: without a fetched commit, the revision stands in if it is one."""
        tolerated = " ".join(f"$(tasks.{task['name']}.status)" for task in self.stages.tasks if "onError" in task)

        def report(name: str, commit: str) -> JSONObject:
            where = {"forge": self.commit_status, "url": self.repository.url, "secret": self.status_secret}
            what = {"commit": commit, "state": "$(tasks.status)", "required": "$(tasks.deploy.status)"}
            what |= {"tolerated": tolerated} if tolerated else {}
            names = {"context": f"sextant/{self.name}", "run": "$(context.pipelineRun.name)"}
            return pipeline_task(name, "commit-status", "", "", {**where, **what, **names}) | {"retries": 2}

        is_unfetched = "'$(tasks.fetch.status)' != 'Succeeded' && '$(params.revision)'.matches('^[0-9a-f]{40,64}$')"
        return [
            report("report", "$(tasks.fetch.results.CHAINS-GIT_COMMIT)"),
            report("report-unfetched", "$(params.revision)") | {"when": [{"cel": is_unfetched}]},
        ]

    def _run(self) -> JSONObject:
        workspaces = [
            {"name": "work", "volumeClaimTemplate": {"spec": claim_spec("1Gi")}},
            {"name": "key", "secret": {"secretName": RELEASE_KEY}},
            *[{"name": "cache", "persistentVolumeClaim": {"claimName": BUILD_CACHE}}] * self.uses_cache,
        ]
        overrides: list[JSONObject] = [
            {"pipelineTaskName": task, "serviceAccountName": f"{self.name}-{role}"} for task, role in ACCOUNTS.items()
        ]
        spec = {"pipelineRef": {"name": self.name}, "params": as_pairs({"revision": "$(tt.params.commit)"})}
        settings: JSONObject = {"workspaces": workspaces, "taskRunSpecs": overrides}
        annotations = {KEEP: "5", CONCURRENCY_GROUP: self.name}
        if self.commit_status:  # final tasks report it, and would not run after the whole run's timeout or cancellation
            settings["timeouts"] = {"pipeline": "1h15m", "tasks": "1h"}
            annotations[FINALLY_ON_CANCEL] = "true"
        checks = [task["name"] for task in self.stages.tasks if task["name"] in CHECKS]  # they get nothing of the node
        if any(host not in LOOPBACK_NAMES for host, _ in local_endpoints([self.image])):
            settings["taskRunTemplate"] = {"podTemplate": {"hostNetwork": True}}
            overrides += [{"pipelineTaskName": task, "podTemplate": {"hostNetwork": False}} for task in checks]
        elif ports := forwarded_ports([self.image, *self.proxies, self.repository.url]):
            annotations[LOOPBACK_ANNOTATION] = ",".join(map(str, sorted(ports)))
            if self.push_limit:
                annotations[REGISTRY_ANNOTATION] = self.push_limit
            overrides += [
                {"pipelineTaskName": task, "metadata": {"annotations": {LOOPBACK_ANNOTATION: ""}}} for task in checks
            ]
        if self.node:
            pod_template = settings.setdefault("taskRunTemplate", {}).setdefault("podTemplate", {})
            pod_template["nodeSelector"] = {"kubernetes.io/hostname": self.node}
        metadata = {"generateName": f"{self.name}-", "annotations": annotations}
        return {
            "apiVersion": PIPELINERUNS.api_version,
            "kind": PIPELINERUNS.kind,
            "metadata": metadata,
            "spec": spec | settings,
        }

    def _triggers(self) -> list[JSONObject]:
        name = self.name
        namespace = self.namespace
        ref = f"refs/heads/{self.repository.branch}"
        trigger = {
            "name": "push",
            "bindings": [{"name": "commit", "value": "$(body.after)"}],
            "template": {"ref": name},
        }
        account = {"serviceAccountName": f"{name}-trigger"}
        if self.trigger == POLL:
            polling = {"url": self.repository.url, "refs": [ref], "interval": self.interval}
            source = manifest(GITPOLLERS, name, namespace, spec=account | polling | {"triggers": [trigger]})
        else:
            secret = {"name": "secretRef", "value": {"secretName": self.webhook_secret, "secretKey": "token"}}
            is_commit = "body.after.matches('^[0-9a-f]{40,64}$') && !body.after.matches('^0+$')"
            wanted = f"body.ref == {json.dumps(ref, ensure_ascii=False)} && {is_commit}"
            interceptors = [
                {
                    "ref": {"name": self.trigger},
                    "params": [secret, *as_pairs({"eventTypes": [FORGES[self.trigger].push_event]})],
                },
                {"ref": {"name": "cel"}, "params": as_pairs({"filter": wanted})},
                {"ref": {"name": GIT_HEAD}, "params": as_pairs({"url": self.repository.url})},
            ]
            source = manifest(
                EVENTLISTENERS, name, namespace, spec=account | {"triggers": [trigger | {"interceptors": interceptors}]}
            )
        deploying = {"apiGroups": ["", "apps"], "resources": ["configmaps", "deployments", "services"]}
        return [
            *self._account(
                "trigger", namespace, {"apiGroups": ["tekton.dev"], "resources": ["pipelineruns"], "verbs": ["create"]}
            ),
            *self._account(
                "deployer", self.staging, deploying | {"verbs": ["get", "list", "watch", "create", "patch"]}
            ),
            self._binding(resources.CLUSTERROLEBINDINGS, "deployer", "", "ClusterRole", "sextant:image-policy-reader"),
            manifest(
                TEMPLATES, name, namespace, spec={"params": [{"name": "commit"}], "resourcetemplates": [self._run()]}
            ),
            source,
        ]

    def _account(self, role: str, namespace: str, rule: JSONObject) -> list[JSONObject]:
        """Return a service account of the pipeline's namespace, and what gives it ``rule`` in ``namespace``."""
        name = f"{self.namespace}.{self.name}-{role}"
        # The trigger's account can create any run. The task fetch has it only for Git's credentials.
        token = {MOUNTS_TOKEN: False} if role == "trigger" else {}
        return [
            manifest(resources.SERVICEACCOUNTS, f"{self.name}-{role}", self.namespace, **token),
            manifest(resources.ROLES, name, namespace, rules=[rule]),
            self._binding(resources.ROLEBINDINGS, role, namespace, "Role", name),
        ]

    def _binding(self, resource: ResourceType, role: str, namespace: str, kind: str, target: str) -> JSONObject:
        subject = {"kind": "ServiceAccount", "name": f"{self.name}-{role}", "namespace": self.namespace}
        reference = {"apiGroup": _RBAC, "kind": kind, "name": target}
        return manifest(
            resource, f"{self.namespace}.{self.name}-{role}", namespace, roleRef=reference, subjects=[subject]
        )

    def _application(self) -> list[JSONObject]:
        port = self.stages.port
        labels = {"app.kubernetes.io/name": self.name}
        container: JSONObject = {"name": "app", "image": self.image} | (
            {"command": list(self.command)} if self.command else {}
        )
        if port:
            container |= {"env": [{"name": "PORT", "value": str(port)}], "ports": [{"containerPort": port}]}
            container["readinessProbe"] = {"tcpSocket": {"port": port}, "periodSeconds": 2}
        pod = {MOUNTS_TOKEN: False, "enableServiceLinks": False, "containers": [container]}
        spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
        replicas = {} if self.stages.replicas else {"replicas": 0}
        service = manifest(
            resources.SERVICES, self.name, "", spec={"selector": labels, "ports": [{"port": 80, "targetPort": port}]}
        )
        return [manifest(resources.DEPLOYMENTS, self.name, "", spec=replicas | spec), *[service] * bool(port)]


def manifest(resource: ResourceType, name: str, namespace: str, **fields: object) -> JSONObject:
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}


def claim_spec(size: str) -> JSONObject:
    return {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
