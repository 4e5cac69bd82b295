"""The flags and the output of a program's command ``manifests``."""

import argparse
import sys
from collections.abc import Mapping
from pathlib import Path

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery.quantity import Quantity, QuantityError
from sextant._shared.kube.apimachinery.validation import dns1123_label
from sextant._shared.kube.client.shipping.chart import chart_files
from sextant._shared.kube.client.shipping.objects import objects_of
from sextant._shared.kube.client.shipping.program import (
    DEFAULT_LIMITS,
    DEFAULT_REPLICAS,
    DEFAULT_REQUESTS,
    Describe,
    Settings,
)

_HEADER = "# Written by the command 'manifests', which overwrites changes.\n"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the flags that ``write_manifests`` reads."""
    parser.add_argument("--image", required=True, help="an image whose entry point is this program")
    parser.add_argument("-n", "--namespace", type=_namespace, help="where it runs; default: default")
    parser.add_argument("--replicas", type=_count, default=DEFAULT_REPLICAS, help="default: %(default)s")
    parser.add_argument(
        "--env", type=_pair, action="append", default=[], metavar="NAME=VALUE", help="set a variable; repeatable"
    )
    for flag, default in (("--requests", DEFAULT_REQUESTS), ("--limits", DEFAULT_LIMITS)):
        text = ",".join(f"{name}={amount}" for name, amount in default.items())
        parser.add_argument(flag, type=_amounts, default=text, help="default: %(default)s; '' for none")
    parser.add_argument("--cert-manager", action="store_true", help="take the serving certificate from cert-manager")
    output = parser.add_mutually_exclusive_group()
    output.add_argument("--chart", type=Path, metavar="FOLDER", help="write a Helm chart with these defaults")
    output.add_argument("--output-dir", type=Path, metavar="FOLDER", help="write plain files, with the CRDs apart")


def write_manifests(options: argparse.Namespace, describe: Describe) -> None:
    """Print the manifests, or write them where the flags say. The process exits with a message if that fails."""
    settings = Settings(
        image=options.image,
        namespace=options.namespace or "default",
        replicas=options.replicas,
        environment=dict(options.env),
        requests=options.requests,
        limits=options.limits,
        cert_manager=options.cert_manager,
        is_packaged=bool(options.chart or options.output_dir),
    )
    if options.chart and options.namespace:
        sys.exit(f"error: a chart runs in the namespace of its release: give -n {options.namespace} to helm instead")
    try:
        if options.chart:
            _write_folder(options.chart, chart_files(describe, settings), "crds/crds.yaml")
        elif options.output_dir:
            _write_folder(options.output_dir, _plain_files(describe, settings), "crds.yaml")
        else:
            program = describe(settings)
            sys.stdout.write(yamlio.dump_all([*program.definitions, *objects_of(program, settings)]))
    except (SextantError, OSError) as error:
        sys.exit(f"error: {error}")


def _plain_files(describe: Describe, settings: Settings) -> dict[str, str]:
    program = describe(settings)
    files = {"program.yaml": yamlio.dump_all(objects_of(program, settings))}
    if program.definitions:
        files["crds.yaml"] = yamlio.dump_all(list(program.definitions))
    return files


def _write_folder(folder: Path, files: Mapping[str, str], optional_file: str) -> None:
    """Write ``files``, and remove the ``optional_file`` of an earlier run if it is not among them."""
    for name in {*files, optional_file}:
        path = folder / name
        if presence.exists(path) and not path.read_bytes().startswith(_HEADER.rstrip().encode()):
            raise SextantError(f"{path} was not written by this command: remove it, or name another folder")
    (folder / optional_file).unlink(missing_ok=True)
    for name, text in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(_HEADER + text, "utf-8", newline="\n")
        sys.stdout.write(f"wrote {path}\n")


def _namespace(text: str) -> str:
    if problems := dns1123_label(text):
        raise argparse.ArgumentTypeError(f"{text!r}: {problems[0]}")
    return text


def _count(text: str) -> int:
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of replicas, such as 2")
    return int(text)


def _pair(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not name or not equals:
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=VALUE")
    return name, value


def _amounts(text: str) -> dict[str, str]:
    amounts = dict(map(_pair, text.split(","))) if text else {}
    for name, amount in amounts.items():
        try:
            Quantity.parse(amount)
        except QuantityError:
            raise argparse.ArgumentTypeError(f"{name}={amount} is not a quantity, such as 100m or 256Mi") from None
    return amounts
