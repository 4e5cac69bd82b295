"""The cosign-style ``sextant image`` commands for keys, signing, attestation and verification."""

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from sextant._tools.cli.commands.supply.registries import FILE, with_access
from sextant._tools.cli.conventions.formats import FormatOption
from sextant._tools.cli.output import show

if TYPE_CHECKING:
    from sextant._shared.images.policy.model import Policy
    from sextant._shared.images.remote.access import Access
    from sextant._shared.images.signing.attach import Form
    from sextant._shared.images.signing.keys import PrivateKey

_key_option = click.option(
    "--key", type=FILE, required=True, help="The private key; its password is $COSIGN_PASSWORD, else it is asked for."
)
_form_option = click.option(
    "--form",
    type=click.Choice(["referrers", "tag"]),
    default="referrers",
    show_default=True,
    help="Store it as a referrer (cosign 3) or under a tag (cosign 2).",
)


@click.command("generate-key-pair")
@click.option(
    "--output-key-prefix", "prefix", default="cosign", show_default=True, help="The prefix of the .key and .pub files."
)
def generate_key_pair(prefix: str) -> None:
    """Write a new key pair in cosign's format. Its password is $COSIGN_PASSWORD, else it is asked for.

    \b
    Examples:
      sextant image generate-key-pair --output-key-prefix release
    """
    from sextant._shared.foundation.files.atomic import write_atomic
    from sextant._shared.foundation.files.links import followed
    from sextant._shared.images.signing.keys import PrivateKey

    private, public, key = Path(f"{prefix}.key"), Path(f"{prefix}.pub"), PrivateKey.generate()
    if private.exists() or public.exists():
        raise click.ClickException(f"{private} or {public} exists already: choose another --output-key-prefix")
    write_atomic(followed(private), key.encrypted_pem(_password(is_new=True)))
    write_atomic(followed(public), key.public.pem(), 0o644)
    click.echo(f"Private key written to {private}\nPublic key written to {public}", err=True)


@click.command()
@click.argument("name")
@_key_option
@_form_option
@with_access
async def sign(name: str, key: Path, form: Form, access: Access) -> None:
    """Sign an image in its registry; prints NAME@DIGEST. No transparency log is told.

    \b
    Examples:
      sextant image sign --key cosign.key localhost:5000/app:1.0
    """
    from sextant._shared.images.oci.reference import parse_reference
    from sextant._shared.images.signing import attach

    signer = _private_key(key)
    async with access.open(parse_reference(name)) as repository:
        top = await repository.resolve()
        await attach.sign(repository, top, signer, form)
    click.echo(repository.reference.with_digest(top.digest))


@click.command()
@click.argument("name")
@_key_option
@click.option("--predicate", type=FILE, required=True, help="The JSON object that is attested.")
@click.option("--type", "kind", required=True, help="Its type: a URI, or cyclonedx, spdxjson, slsaprovenance1, …")
@click.option("--allow-empty", is_flag=True, help="Attest a bill of materials even if it lists nothing.")
@_form_option
@with_access
async def attest(
    name: str, key: Path, predicate: Path, kind: str, form: Form, access: Access, allow_empty: bool = False
) -> None:
    """Store a signed in-toto statement beside an image; prints NAME@DIGEST.

    \b
    Examples:
      sextant image attest --key cosign.key --predicate sbom.json --type spdxjson localhost:5000/app:1.0
    """
    from sextant._shared.images.oci.documents import decode
    from sextant._shared.images.oci.reference import parse_reference
    from sextant._shared.images.sbom.formats import is_empty_bill
    from sextant._shared.images.signing import attach
    from sextant._shared.images.signing.dsse import Statement, Subject, predicate_uri

    try:
        uri = predicate_uri(kind)
    except ValueError as problem:
        raise click.UsageError(str(problem)) from problem
    said, signer = decode(predicate.read_bytes(), dict[str, Any], str(predicate)), _private_key(key)
    if is_empty_bill(said) and not allow_empty:
        raise click.ClickException(
            f"the bill of materials of {name} lists no components, so it is not attested: describe the sources "
            "instead, or give --allow-empty"
        )
    async with access.open(parse_reference(name)) as repository:
        top = await repository.resolve()
        image = repository.reference.with_digest(top.digest)
        await attach.attest(
            repository, top, signer, Statement(subject=[Subject.of(image)], predicate_type=uri, predicate=said), form
        )
    click.echo(image)


@click.command()
@click.argument("name")
@click.option(
    "--policy", type=FILE, multiple=True, help="A file of ClusterImagePolicies; at least one must match the image."
)
@click.option("--key", type=FILE, help="The public key to verify with.")
@click.option("--certificate-identity", help="Keyless: the signer's identity.")
@click.option("--certificate-identity-regexp", help="Keyless: a regular expression for the signer's identity.")
@click.option("--certificate-oidc-issuer", help="Keyless: the signer's OIDC issuer.")
@click.option("--certificate-oidc-issuer-regexp", help="Keyless: a regular expression for the signer's OIDC issuer.")
@click.option("--trusted-root", type=FILE, help="Keyless: the trusted_root.json of a private Sigstore.")
@click.option("--type", "kind", help="Require an attestation of this type instead of a signature.")
@click.option("--builder-id", help="Require SLSA provenance from this builder.")
@click.option(
    "-o",
    "--output",
    cls=FormatOption,
    type=click.Choice(["name", "json"]),
    default="name",
    show_default=True,
    help="Print NAME@DIGEST, or the verified statements.",
)
@with_access
async def verify(name: str, policy: tuple[Path, ...], output: str, access: Access, **demands: Any) -> None:
    """Verify an image by a key, an identity or a policy. No Sigstore service is asked.

    \b
    Examples:
      sextant image verify --key cosign.pub localhost:5000/app:1.0
    """
    import msgspec

    from sextant._shared.images.oci.reference import parse_reference
    from sextant._shared.images.policy.model import load_policies
    from sextant._shared.images.policy.verifier import verify_image

    if bool(policy) == any(value is not None for value in demands.values()):
        raise click.UsageError("give either --policy, or --key, or a --certificate-identity with its issuer")
    policies = [loaded for file in policy for loaded in load_policies(file)] if policy else [_policy_of(demands)]
    async with access.open(parse_reference(name)) as repository:
        image = repository.reference.with_digest((await repository.resolve()).digest)
        verdict = await verify_image(image, repository, policies, must_be_covered=True)
    for warning in verdict.warnings:
        show(f"Warning: {warning}", err=True)
    click.echo(msgspec.json.encode(verdict.statements) if output == "json" else image)


@click.command("policy-crd")
def policy_crd() -> None:
    """Print the manifests that enable ClusterImagePolicies, for 'sextant apply -f -'.

    \b
    Examples:
      sextant image policy-crd | sextant apply -f -
    """
    from sextant._cluster.addons.imagepolicy.definition import manifests
    from sextant._shared.foundation.formats import yamlio

    click.echo(yamlio.dump_all(manifests()), nl=False)


def _policy_of(demands: dict[str, Any]) -> Policy:
    from sextant._shared.foundation.formats.encodings import read_text
    from sextant._shared.images.policy.model import Attestation, Authority, Identity, Key, Keyless, Policy
    from sextant._shared.images.signing.keys import load_public_keys

    if "" in demands.values():
        raise click.UsageError("an option is empty, and would demand nothing")
    names = [
        demands[f"certificate_{option}"] or ""
        for option in ("oidc_issuer", "identity", "oidc_issuer_regexp", "identity_regexp")
    ]
    file, root, kind, builder = demands["key"], demands["trusted_root"], demands["kind"], demands["builder_id"]
    if bool(file) == any(names) or (file and root):
        raise click.UsageError("give either --key, or a --certificate-identity with its issuer")
    try:
        wanted = (Attestation(kind or "slsaprovenance1", builder=builder or ""),) if kind or builder else ()
        if file:
            key = Key("".join(key.pem().decode() for key in load_public_keys(file.read_bytes(), str(file))))
            return Policy.trusting(Authority(key=key, attestations=wanted), "--key")
        keyless = Keyless((Identity(*names),), trusted_root=read_text(root) if root else "")
        return Policy.trusting(Authority(keyless=keyless, attestations=wanted), "--certificate-identity")
    except ValueError as problem:
        raise click.UsageError(str(problem)) from problem


def _private_key(file: Path) -> PrivateKey:
    from sextant._shared.images.signing.keys import load_private_key

    pem = file.read_bytes()
    return load_private_key(pem, _password(is_new=False) if b"ENCRYPTED" in pem else b"", str(file))


def _password(*, is_new: bool) -> bytes:
    """Read a signing key's password as cosign does: from ``COSIGN_PASSWORD``, a prompt, or standard input.

    ``is_new`` means that the key is being generated.
    """
    if (given := os.environb.get(b"COSIGN_PASSWORD")) is not None:
        return given
    if not sys.stdin.isatty():
        return sys.stdin.buffer.read()
    return os.fsencode(
        click.prompt(
            "Enter password for private key",
            "",
            hide_input=True,
            confirmation_prompt=is_new,
            show_default=False,
            err=True,
        )
    )
