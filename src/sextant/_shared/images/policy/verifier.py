"""Image policy evaluation: every matching policy must pass, each through at least one authority."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from sextant._shared.images.errors import CodedError, ImageError, VerificationError
from sextant._shared.images.oci.reference import Reference
from sextant._shared.images.policy.model import Attestation, Authority, Policy
from sextant._shared.images.remote.repository import Fetcher
from sextant._shared.images.signing.dsse import SIGNATURE, Statement, predicate_uri
from sextant._shared.images.signing.keyless import verified_signer
from sextant._shared.images.signing.lookup import SignedPayload, collect_evidence

_REASONS_TOLD = 4


@dataclass(slots=True)
class Verdict:
    """A verification result: the passed policies, their verified statements, and warnings from warn-mode policies."""

    passed: list[str] = field(default_factory=list)
    statements: list[Statement] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


async def verify_image(
    image: Reference, fetcher: Fetcher, policies: Sequence[Policy], *, must_be_covered: bool = False
) -> Verdict:
    """Verify ``image`` against the ``policies`` that match it, reading signatures through ``fetcher``.

    The reference must include its digest if a policy needs one.

    Raises:
        VerificationError: a policy rejects it or cannot be evaluated, or none matches although ``must_be_covered`` is
          set.

    """
    covering = [
        policy for policy in policies if policy.covers(image) or (not image.digest and policy.needs_digest(image))
    ]
    if must_be_covered and not covering:
        raise VerificationError(f"image {image}: no matching policies")
    case, verdict = _ImageVerification(image, fetcher), Verdict()
    for policy in covering:
        try:
            verdict.statements += await case.judge(policy)
        except VerificationError as problem:
            text = f"image {image} failed policy {policy.name}: {problem}"
            if policy.spec.mode == "enforce":
                raise VerificationError(text) from problem
            verdict.warnings.append(text)
        else:
            verdict.passed.append(policy.name)
    return verdict


class _ImageVerification:
    """The verification of one image. Signatures and attestations are fetched lazily."""

    def __init__(self, image: Reference, fetcher: Fetcher) -> None:
        self._image = image
        self._fetcher = fetcher
        self._attached: tuple[list[SignedPayload], list[str]] | None = None

    async def judge(self, policy: Policy) -> list[Statement]:
        if not self._image.digest and policy.needs_digest(self._image):
            raise VerificationError("it must be named by its digest")
        reasons = []
        for authority in policy.spec.authorities:
            try:
                return await self._ask(authority)
            except CodedError as problem:
                reasons.append(f"{authority.name}: {problem}" if authority.name else str(problem))
        raise VerificationError("; ".join(dict.fromkeys(reasons)))

    async def _ask(self, authority: Authority) -> list[Statement]:
        if authority.static and authority.static.action == "fail":
            raise VerificationError(authority.static.message or "disallowed by static policy")
        if authority.digests and self._image.digest not in authority.digests:
            raise VerificationError("its digest is not among the pinned ones")
        if authority.static or authority.digests:
            return []
        self._attached = self._attached or await collect_evidence(self._fetcher, self._image.digest)
        return await asyncio.to_thread(_weigh, authority, self._image.digest, *self._attached)


def _weigh(authority: Authority, digest: str, attached: list[SignedPayload], unreadable: list[str]) -> list[Statement]:
    trusted, problems = [], list(unreadable)
    for evidence in attached:
        try:
            trusted.append(_trusted_statement(authority, evidence, digest))
        except (VerificationError, ImageError) as problem:
            problems.append(str(problem))
    accepted = []
    for wanted in authority.attestations or (Attestation(SIGNATURE),):
        kind = predicate_uri(wanted.predicate_type)
        judged = [
            (attestation, _objection(wanted, attestation.predicate))
            for attestation in trusted
            if attestation.predicate_type == kind
        ]
        if all(objection for _, objection in judged):
            reasons = list(dict.fromkeys([objection for _, objection in judged] or problems))[:_REASONS_TOLD]
            what = "signatures" if kind == SIGNATURE else f"attestations of type {kind}"
            raise VerificationError(f"no matching {what}: {'; '.join(reasons)}" if reasons else f"no {what} found")
        accepted += [one for one, objection in judged if not objection]
    return accepted


def _trusted_statement(authority: Authority, evidence: SignedPayload, digest: str) -> Statement:
    if authority.signature_format not in ("", "bundle" if evidence.bundle else "legacy"):
        raise VerificationError(f"not in the format {authority.signature_format}")
    if authority.keyless:
        signer = verified_signer(evidence, authority.keyless.trusted_root)
        if not any(identity.matches(signer) for identity in authority.keyless.identities):
            raise VerificationError(
                f"signed by {', '.join(signer.subjects)} of {signer.issuer}, none of the expected identities"
            )
    elif not (authority.key and any(map(evidence.is_signed_by, authority.key.load()))):
        raise VerificationError("made with another key, or changed after signing")
    statement = evidence.statement()
    if digest not in statement.digests:
        raise VerificationError(f"made for another image ({', '.join(statement.digests[:3])})")
    return statement


def _objection(wanted: Attestation, predicate: Any) -> str:
    """Return why an attestation's ``predicate`` fails the policy's requirement ``wanted``, or "" if it meets it."""
    parts = [wanted.require] if wanted.require else []
    if wanted.builder:
        builder = {"builder": {"id": wanted.builder}}
        parts.append(builder if predicate_uri(wanted.predicate_type).endswith("/v0.2") else {"runDetails": builder})
    return next(filter(None, (_difference(part, predicate, "predicate") for part in parts)), "")


def _difference(wanted: Any, found: Any, place: str) -> str:
    """Describe where the JSON value ``wanted`` is not a subset of ``found``; "" if it is one.

    ``place`` is the path of both values, for the message. Mappings match by key, list items in any position.
    """
    if isinstance(wanted, dict) and isinstance(found, dict):
        differences = (_difference(value, found.get(key), f"{place}.{key}") for key, value in wanted.items())
        return next(filter(None, differences), "")
    if isinstance(wanted, list) and isinstance(found, list):
        missing = [item for item in wanted if all(_difference(item, statement, place) for statement in found)]
        return f"{place} has no item like {missing[0]!r}" if missing else ""
    is_same = wanted == found and isinstance(wanted, bool) == isinstance(found, bool)
    return "" if is_same else f"{place} is {found!r:.200}, expected {wanted!r}"
