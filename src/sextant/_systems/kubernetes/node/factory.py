"""The node agent's factory. It requires an API endpoint, and finds the runtime by its socket."""

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.registry import Deps, Factory
from sextant._shared.kube.client.endpoint import ApiEndpoint, client_for
from sextant._systems.kubernetes.node.agent import NodeAgent, NodeConfig


def create(config: NodeConfig, deps: Deps) -> NodeAgent:
    endpoint: ApiEndpoint = deps["apiserver"]
    client = client_for(endpoint, f"system:node:{config.name}", ("system:nodes",), user_agent="kubelet")
    return NodeAgent(client, config)


def no_default() -> NodeConfig:
    raise SextantError("a node has no default configuration: its name and directories must be given")


FACTORY: Factory[NodeConfig, NodeAgent] = Factory("system", "node", no_default, create, ("apiserver",))
