"""AWS credentials, API clients and Signature Version 4, on botocore (the ``aws`` extra).

botocore is imported on first use. Its calls may wait long for the network, so each belongs in a thread of its own.
"""

import os
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from sextant._shared.promlib.config.scalars import Secret
from sextant._shared.promlib.httpclient.errors import RequestError


@dataclass(frozen=True, slots=True)
class AwsIdentity:
    """Whom to act as. Without ``access_key``, credentials come from the ``profile`` or AWS' default chain."""

    region: str
    access_key: str
    secret_key: Secret
    profile: str
    role_arn: str
    external_id: str
    session_name: str = ""
    tags: Mapping[str, str] = field(default_factory=dict)
    use_fips_sts_endpoint: bool = False


class AwsSession:
    """The credentials of one identity. Temporary ones are renewed before they expire."""

    def __init__(self, identity: AwsIdentity) -> None:
        self._identity = identity
        self._lock = threading.Lock()
        self._session: Any = None
        self._credentials: Any = None

    def region(self) -> str:
        """Return the region from the settings, the environment or the profile; "" if none of them has one."""
        given = self._identity.region or os.environ.get("AWS_REGION")
        return given or self._open().get_config_variable("region") or ""

    def instance_region(self) -> str:
        """Return the region of the EC2 instance that this process runs on; "" if there is none."""
        from botocore.utils import IMDSRegionProvider  # noqa: PLC0415 - an extra

        return IMDSRegionProvider(self._open()).provide() or ""

    def client(self, service: str, **options: Any) -> Any:
        """Return a botocore client with the current credentials. ``options`` are those of ``create_client``."""
        frozen = self._frozen_credentials()
        keys = {"aws_access_key_id": frozen.access_key, "aws_secret_access_key": frozen.secret_key}
        return self._open().create_client(service, aws_session_token=frozen.token, **keys, **options)

    def sign(
        self, service: str, url: str, headers: Sequence[tuple[str, str]], body: bytes, method: str = "POST"
    ) -> list[tuple[str, str]]:
        """Return the headers of a request together with those of its signature.

        Raises:
            RequestError: there is no region, or there are no credentials.

        """
        from botocore.auth import SigV4Auth  # noqa: PLC0415 - an extra
        from botocore.awsrequest import AWSRequest  # noqa: PLC0415
        from botocore.exceptions import BotoCoreError, ClientError  # noqa: PLC0415

        request = AWSRequest(method, url, dict(headers), body)
        try:
            if not (region := self.region()):
                raise RequestError("region not configured in sigv4 or in default credentials chain")
            SigV4Auth(self._frozen_credentials(), service, region).add_auth(request)
        except (BotoCoreError, ClientError) as error:
            raise RequestError(f"could not get SigV4 credentials: {error}") from error
        return [(name.lower(), value) for name, value in request.headers.items()]

    def _open(self) -> Any:
        from botocore.session import Session  # noqa: PLC0415 - an extra

        if self._session is None:
            session, identity = Session(profile=self._identity.profile or None), self._identity
            if identity.access_key and identity.secret_key:
                session.set_credentials(identity.access_key, identity.secret_key.reveal())
            self._session = session
        return self._session

    def _frozen_credentials(self) -> Any:
        with self._lock:
            if self._credentials is None:
                source = self._open().get_credentials()
                if source is None:
                    raise RequestError("no AWS credentials were found")
                self._credentials = self._assume_role(source) if self._identity.role_arn else source
        return self._credentials.get_frozen_credentials()

    def _assume_role(self, source: Any) -> Any:
        from botocore.config import Config  # noqa: PLC0415 - an extra
        from botocore.credentials import AssumeRoleCredentialFetcher, DeferredRefreshableCredentials  # noqa: PLC0415

        identity = self._identity
        arguments = {
            "ExternalId": identity.external_id,
            "RoleSessionName": identity.session_name,
            "Tags": [{"Key": key, "Value": value} for key, value in identity.tags.items()],
        }
        config = Config(use_fips_endpoint=identity.use_fips_sts_endpoint, connect_timeout=10, read_timeout=10)

        def sts_client(service: str, **keys: str) -> Any:
            return self._open().create_client(service, region_name=self.region() or None, config=config, **keys)

        given = {name: value for name, value in arguments.items() if value}
        fetcher = AssumeRoleCredentialFetcher(sts_client, source, identity.role_arn, given)
        return DeferredRefreshableCredentials(fetcher.fetch_credentials, "assume-role")
