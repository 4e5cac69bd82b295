"""Bills of materials as CycloneDX 1.6 and SPDX 2.3, both in JSON and with the NTIA's minimum elements."""

import uuid
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

from packaging.licenses import InvalidLicenseExpression, canonicalize_license_expression

from sextant import __version__
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.sbom.coverage import Coverage
from sextant._shared.images.sbom.packages import Package

_UNKNOWN = "NOASSERTION"


@dataclass(frozen=True, slots=True)
class SBOM:
    """The SBOM of ``name``, created at Unix time ``made``. ``digest`` is empty for a directory."""

    name: str
    digest: str
    packages: Sequence[Package]
    made: float
    supplier: str = ""
    """Who supplies the subject and is the author of this bill. By default it is the owner in ``name``."""
    coverage: Coverage = field(default_factory=Coverage, compare=False)

    @property
    def _names_system(self) -> bool:
        """Whether the distribution gets an entry. Alone, it would make an empty bill look filled."""
        return bool(self.coverage.distribution and self.coverage.release and self.packages)

    def _purl(self, package: Package) -> str:
        """Return a package's URL. That of a system package names the release, by which scanners find advisories."""
        if package.type in ("deb", "apk") and self.coverage.distribution and self.coverage.release:
            return f"{package.purl}?distro={self.coverage.distribution}-{self.coverage.release}"
        return package.purl

    @property
    def _supplier(self) -> str:
        return self.supplier or self.name.rpartition("/")[0] or self.name

    @property
    def _time(self) -> str:
        return datetime.fromtimestamp(self.made, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

    @property
    def _serial(self) -> str:
        return uuid.uuid5(uuid.NAMESPACE_URL, ascii(self)).urn

    def cyclonedx(self) -> JSONObject:
        subject = {"type": "container", "version": self.digest} if self.digest else {"type": "application"}
        bill: JSONObject = {
            "bomFormat": "CycloneDX",
            "specVersion": "1.6",
            "serialNumber": self._serial,
            "version": 1,
            "metadata": {
                "timestamp": self._time,
                "tools": {"components": [{"type": "application", "name": "sextant", "version": __version__}]},
                "authors": [{"name": self._supplier}],
                "component": {"bom-ref": "subject", "name": self.name, "supplier": {"name": self._supplier}, **subject},
            },
            "components": [_component(package, self._purl(package)) for package in self.packages],
            "dependencies": [{"ref": "subject", "dependsOn": [package.purl for package in self.packages]}],
        }
        if self._names_system:
            system = {"type": "operating-system", "name": self.coverage.distribution, "version": self.coverage.release}
            bill["components"].append({"bom-ref": "system", "supplier": {"name": system["name"]}, **system})
            bill["dependencies"][0]["dependsOn"].append("system")
        if self.coverage.gap:
            bill["compositions"] = [{"aggregate": "incomplete", "assemblies": ["subject"]}]
            bill["metadata"]["properties"] = [{"name": "sextant:unread", "value": one} for one in self.coverage.unread]
        return bill

    def spdx(self) -> JSONObject:
        subject = _spdx_entry("Subject", self.name, self.digest, self._supplier)
        subject["primaryPackagePurpose"] = "CONTAINER" if self.digest else "SOURCE"
        packages = [_spdx_package(number, one, self._purl(one)) for number, one in enumerate(self.packages, 1)]
        if self._names_system:
            name = self.coverage.distribution
            system = _spdx_entry("OperatingSystem", name, self.coverage.release, name)
            packages.append(system | {"primaryPackagePurpose": "OPERATING_SYSTEM"})
        if self.coverage.gap:
            subject["comment"] = self.coverage.gap
        relations = [
            ("SPDXRef-DOCUMENT", "DESCRIBES", subject),
            *((subject["SPDXID"], "CONTAINS", package) for package in packages),
        ]
        return {
            "spdxVersion": "SPDX-2.3",
            "dataLicense": "CC0-1.0",
            "SPDXID": "SPDXRef-DOCUMENT",
            "name": self.name,
            "documentNamespace": self._serial,
            "creationInfo": {
                "created": self._time,
                "creators": [f"Tool: sextant-{__version__}", f"Organization: {self._supplier}"],
            },
            "packages": [subject, *packages],
            "relationships": [
                {"spdxElementId": one, "relationshipType": kind, "relatedSpdxElement": other["SPDXID"]}
                for one, kind, other in relations
            ],
        }


def is_empty_bill(document: JSONObject) -> bool:
    """Whether ``document`` is a CycloneDX or SPDX bill that lists nothing besides its own subject."""
    if document.get("bomFormat") == "CycloneDX":
        return not any(document.get(key) for key in ("components", "services", "vulnerabilities"))
    packages = document.get("packages") or []
    return "spdxVersion" in document and not document.get("files") and isinstance(packages, list) and len(packages) < 2


def _expression(terms: str) -> str:
    """Normalise a licence to an SPDX expression of listed identifiers; return "" if it is not one."""
    try:
        return "" if "licenseref-" in terms.lower() else canonicalize_license_expression(terms)
    except InvalidLicenseExpression:
        return ""


def _component(package: Package, purl: str) -> JSONObject:
    component: JSONObject = {"bom-ref": package.purl, "type": "library", "name": package.name, "purl": purl}
    component["supplier"] = {"name": package.supplier}
    if package.version:
        component["version"] = package.version
    if package.license:
        expression = _expression(package.license)
        component["licenses"] = [{"expression": expression} if expression else {"license": {"name": package.license}}]
    return component | {"evidence": {"occurrences": [{"location": package.location}]}}


def _spdx_entry(identifier: str, name: str, version: str, supplier: str) -> JSONObject:
    entry = {"SPDXID": f"SPDXRef-{identifier}", "name": name, "downloadLocation": _UNKNOWN, "filesAnalyzed": False}
    return entry | {"supplier": f"Organization: {supplier}"} | ({"versionInfo": version} if version else {})


def _spdx_package(number: int, package: Package, purl: str) -> JSONObject:
    return _spdx_entry(f"Package-{number}", package.name, package.version, package.supplier) | {
        "licenseDeclared": _expression(package.license) or _UNKNOWN,
        "sourceInfo": f"listed in {package.location}",
        "externalRefs": [{"referenceCategory": "PACKAGE-MANAGER", "referenceType": "purl", "referenceLocator": purl}],
    }
