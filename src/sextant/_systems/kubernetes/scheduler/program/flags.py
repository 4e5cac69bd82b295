"""The ``kube-scheduler`` command. Leader election flags override the file, which overrides ``--kubeconfig``."""

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

import msgspec
import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.frontend import Program, Serve
from sextant._shared.foundation.registry import Factory
from sextant._systems.kubernetes.extension.flags import (
    DEBUG_FROM,
    VERSION,
    client_config,
    component_parser,
    require_default_gates,
    serving_options,
)
from sextant._systems.kubernetes.scheduler.config.file import (
    KubeSchedulerConfiguration,
    LeaderElection,
    parse_configuration,
    read_configuration,
)
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._systems.kubernetes.scheduler.program.standalone import StandaloneConfig

SECURE_PORT = 10259


def _parser() -> argparse.ArgumentParser:
    parser = component_parser("kube-scheduler", secure_port=SECURE_PORT)
    flag = parser.add_argument
    flag("--config", type=Path, metavar="FILE", help="a KubeSchedulerConfiguration")
    flag("--write-config-to", type=Path, metavar="FILE", help="write the configuration and exit")
    return parser


def kube_scheduler(arguments: Sequence[str], serve: Serve) -> int:
    """Run the scheduler with kube-scheduler's flags and configuration file."""
    parser = _parser()
    try:
        flags = parser.parse_args(arguments)
        if flags.help or flags.version:
            sys.stdout.write(parser.format_help() if flags.help else f"{VERSION}\n")
            return 0
        file = _configuration(flags)
        if flags.write_config_to:
            flags.write_config_to.write_text(yamlio.dump(orjson.loads(msgspec.json.encode(file))), encoding="utf-8")
            return 0
        require_default_gates(flags)
        config = _standalone(flags, file)
    except (SextantError, OSError, ValueError) as error:
        sys.stderr.write(f"Error: {error}\n")
        return 1
    return serve(
        {"kube-scheduler": config}, log_format=flags.logging_format, level="debug" if flags.v >= DEBUG_FROM else "info"
    )


def _configuration(flags: argparse.Namespace) -> KubeSchedulerConfiguration:
    document = msgspec.to_builtins(read_configuration(flags.config))
    for field in msgspec.structs.fields(LeaderElection):
        if (value := getattr(flags, field.name)) is not None:
            document["leaderElection"][field.encode_name] = value
    document["clientConnection"]["kubeconfig"] = document["clientConnection"]["kubeconfig"] or flags.kubeconfig
    return parse_configuration(document)


def _standalone(flags: argparse.Namespace, file: KubeSchedulerConfiguration) -> StandaloneConfig:
    listening = serving_options(flags)
    connection = client_config(file.client_connection.kubeconfig, flags.master)
    scheduler = SchedulerConfig(configuration=file, leader_elect=file.leader_election.leader_elect)
    return StandaloneConfig(
        connection,
        scheduler,
        listening,
        client_config(flags.reviewer, "") if flags.reviewer else connection,
    )


PROGRAM: Factory[JSONObject, Program] = Factory(
    "program", "kube-scheduler", dict, lambda _config, _deps: kube_scheduler
)
