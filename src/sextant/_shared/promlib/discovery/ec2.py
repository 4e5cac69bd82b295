"""``ec2_sd_configs``: targets from the instances of an AWS region, on botocore (the ``aws`` extra)."""

import logging
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.threads import in_daemon_thread
from sextant._shared.foundation.extras import missing_extra
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Factory, Stability
from sextant._shared.promlib.config.fields import ALWAYS, SettingsError
from sextant._shared.promlib.config.scalars import NO_SECRET, Duration, Secret
from sextant._shared.promlib.discovery.refresh import refresh_loop
from sextant._shared.promlib.discovery.target_group import ADDRESS, KIND, Publish, TargetGroup, meta_labels
from sextant._shared.promlib.discovery.unsupported import Filter
from sextant._shared.promlib.discovery.vendors import VendorDiscovery
from sextant._shared.promlib.httpclient.aws import AwsIdentity, AwsSession
from sextant._shared.promlib.httpclient.errors import RequestError
from sextant._shared.wire.urls import join_host_port

_TIMEOUT_SECONDS: Final = 20
_FIELDS: Final = {
    "ami": "ImageId",
    "architecture": "Architecture",
    "instance_id": "InstanceId",
    "instance_lifecycle": "InstanceLifecycle",
    "instance_type": "InstanceType",
    "platform": "Platform",
    "private_dns_name": "PrivateDnsName",
    "private_ip": "PrivateIpAddress",
    "public_ip": "PublicIpAddress",
    "vpc_id": "VpcId",
}
"""The labels that copy a field of the instance."""

_LOGGER = logging.getLogger("sextant.scrape.discovery")


@dataclass(slots=True, kw_only=True)
class EC2Discovery(VendorDiscovery):
    """One item of ``ec2_sd_configs``."""

    go_type: ClassVar[str] = "aws.plain"

    endpoint: str = field(default="", metadata=ALWAYS)
    region: str = field(default="", metadata=ALWAYS)
    access_key: str = ""
    secret_key: Secret = NO_SECRET
    profile: str = ""
    role_arn: str = ""
    external_id: str = ""
    refresh_interval: Duration = field(default=Duration(60))
    port: int = field(default=80, metadata=ALWAYS)
    filters: list[Filter] = field(default_factory=list, metadata=ALWAYS)

    def check(self) -> None:
        """Reject filters without values."""
        if not all(item.values for item in self.filters):
            raise SettingsError("EC2 SD configuration filter values cannot be empty")
        self.http.check()

    def problem(self) -> str:
        http = self.http
        if http.basic_auth or http.authorization or http.oauth2 or http.http_headers:
            return "does not support basic_auth, authorization, oauth2 and http_headers"
        return missing_extra("aws") or VendorDiscovery.problem(self)


class EC2Discoverer:
    """Lists the instances at every refresh interval."""

    def __init__(self, settings: EC2Discovery) -> None:
        self._settings = settings
        keys = settings.access_key, settings.secret_key
        self._session = AwsSession(
            AwsIdentity(settings.region, *keys, settings.profile, settings.role_arn, settings.external_id)
        )
        self._region = ""
        self._zone_ids: dict[str, str] = {}

    async def run(self, publish: Publish, clock: Clock) -> None:
        """Refresh the targets until cancelled."""
        interval = self._settings.refresh_interval
        await refresh_loop("ec2", interval, lambda: in_daemon_thread(self._refresh), publish, clock)

    def _refresh(self) -> Sequence[TargetGroup]:
        filters = [{"Name": item.name, "Values": item.values} for item in self._settings.filters]
        with closing(self._client()) as client:
            self._zone_ids = self._zone_ids or _zone_ids(client)
            pages = client.get_paginator("describe_instances").paginate(Filters=filters)
            targets = [
                labels | meta_labels("ec2_", {"owner_id": reservation.get("OwnerId")})
                for page in pages
                for reservation in page.get("Reservations", ())
                for instance in reservation.get("Instances", ())
                if (labels := _instance_labels(instance, self._settings.port, self._zone_ids))
            ]
        return [TargetGroup(self._region, targets, meta_labels("ec2_", {"region": self._region}))]

    def _client(self) -> Any:
        from botocore.config import Config  # noqa: PLC0415 - an extra

        settings = self._settings
        self._region = self._region or self._session.region() or self._session.instance_region()
        if not self._region:
            raise RequestError("could not determine AWS region")
        config = Config(
            connect_timeout=_TIMEOUT_SECONDS,
            read_timeout=_TIMEOUT_SECONDS,
            retries={"mode": "standard", "total_max_attempts": 2},
            client_cert=settings.client_certificate,
            proxies=None if settings.http.proxy.proxy_from_environment else settings.proxies,
        )
        verify = None if settings.verify is True else settings.verify  # None honours AWS_CA_BUNDLE
        return self._session.client(
            "ec2", region_name=self._region, endpoint_url=settings.endpoint or None, verify=verify, config=config
        )


def _zone_ids(client: Any) -> dict[str, str]:
    """Return the availability zones' IDs by name. The permission to list them is optional."""
    try:
        zones = client.describe_availability_zones().get("AvailabilityZones", ())
    except client.exceptions.ClientError as error:
        _LOGGER.debug("Unable to describe availability zones", extra={"err": str(error)})
        return {}
    return {zone["ZoneName"]: zone["ZoneId"] for zone in zones if "ZoneName" in zone and "ZoneId" in zone}


def _instance_labels(instance: JSONObject, port: int, zone_ids: Mapping[str, str]) -> dict[str, str]:
    """Return the labels of an instance's target; none if the instance has no private address."""
    in_vpc = "VpcId" in instance
    interfaces = [item for item in instance.get("NetworkInterfaces", ()) if in_vpc and "SubnetId" in item]
    primary_ipv6, all_ipv6 = _ipv6_addresses(interfaces)
    default_ipv6 = next(filter(None, (*primary_ipv6, *all_ipv6)), None)
    if not (host := instance.get("PrivateIpAddress") or default_ipv6):
        return {}
    zone = instance.get("Placement", {}).get("AvailabilityZone")
    values = {label: instance.get(name) for label, name in _FIELDS.items()} | {
        "availability_zone": zone,
        "availability_zone_id": zone_ids.get(zone),
        "instance_state": instance.get("State", {}).get("Name"),
        "public_dns_name": instance.get("PublicDnsName") if "PublicIpAddress" in instance else None,
        "default_ipv6_address": default_ipv6,
        "primary_ipv6_addresses": _joined(primary_ipv6) if primary_ipv6 else None,
        "ipv6_addresses": _joined(all_ipv6) if all_ipv6 else None,
        "primary_subnet_id": instance.get("SubnetId") if in_vpc else None,
        "subnet_id": _joined(list(dict.fromkeys(item["SubnetId"] for item in interfaces))) if in_vpc else None,
    }
    tags = {tag["Key"]: tag.get("Value") for tag in instance.get("Tags", ()) if "Key" in tag}
    return {ADDRESS: join_host_port(host, port)} | meta_labels("ec2_", values) | meta_labels("ec2_tag_", tags)


def _ipv6_addresses(interfaces: Sequence[JSONObject]) -> tuple[list[str], list[str]]:
    """Return the primary IPv6 addresses by device index ("" for a device without one), and all IPv6 addresses."""
    primary: dict[int, str] = {}
    addresses = []
    for interface in interfaces:
        index = interface.get("Attachment", {}).get("DeviceIndex", -1)
        for entry in interface.get("Ipv6Addresses", ()):
            if address := entry.get("Ipv6Address"):
                addresses.append(address)
                if entry.get("IsPrimaryIpv6") and index >= 0:
                    primary[index] = address
    return [primary.get(index, "") for index in range(max(primary, default=-1) + 1)], addresses


def _joined(values: Sequence[str]) -> str:
    return f",{','.join(values)},"


FACTORY: Final = Factory(
    KIND, "ec2", EC2Discovery, lambda settings, _: EC2Discoverer(settings), stability=Stability.BETA
)
